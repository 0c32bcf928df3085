-- Forwards nginx's requests to the node, which reads them, and reports their responses.
-- See docs/connect/recipes/nginx-lua.md, and "Gateways" in crates/wire/client-protocol.md.
--
-- The link to the node and the failure modes are those of rlnode_nginx.lua. A request's state is in the variables of
-- contrib/nginx/lua-http.conf, because an internal redirect keeps them and clears `ngx.ctx`.

local ffi = require("ffi")
local core = require("resty.core.base")
local rlnode = require("rlnode")
local client = require("rlnode_nginx")

local byte, sub, floor = string.byte, string.sub, math.floor
local var, header = ngx.var, ngx.header

local FRAME_BYTES_MAX = 65507
local FORWARD, REPORT = 9, 10
local REPLY = 2
local PASSES = 200
local HUNG_UP = 499
-- In place of a report's bytes.
local HEAD = 0
-- A code has two digits. A longer value is cut, so that its report fits.
local GRPC_STATUS_BYTES_MAX = 16

-- Offsets in a frame with one record: in any, in a request, and in a reply.
local KIND_AT, LENGTH_AT, ID_AT, RECORD_AT = 3, 4, 8, 20
local OPERATION_AT, FIELDS_AT = 22, 34
local STATUS_AT, FLAGS_AT, NAME_LENGTH_AT, DELAY_AT, NAME_AT = 22, 23, 26, 68, 84
local NEEDS_BYTES_FLAG = 0x20

local FAULTS = {
    [1] = "the node is too old for lua-http.conf; upgrade it to 0.6.0 or later, and restart it",
    [8] = "the node is starting",
}

-- A worker encodes one frame at a time. Joining Lua strings instead would create several for each header line.
local buffer = ffi.new("uint8_t[?]", FRAME_BYTES_MAX)
-- A request of version 1 with one record, which has the default wait. The other fields before FIELDS_AT vary or stay 0.
ffi.copy(buffer, "RL\1\1" .. ("\0"):rep(14) .. "\1\0" .. "\0\0\0\0" .. "\255\255\255\255")

-- Each `put` returns the offset after its field. Beyond the buffer it only counts, and `to_frame` then fails.
-- These and the `read` functions avoid tail calls, because LuaJIT gives up on a trace that has more than 15.
local function put16(at, number)
    if at + 2 <= FRAME_BYTES_MAX then
        buffer[at] = number
        buffer[at + 1] = bit.rshift(number, 8)
    end
    return at + 2
end

local function put32(at, number)
    put16(at, number % 2 ^ 16)
    put16(at + 2, floor(number / 2 ^ 16))
    return at + 4
end

local function put64(at, number)
    put32(at, number % 2 ^ 32)
    put32(at + 4, floor(number / 2 ^ 32))
    return at + 8
end

local function put_bytes(at, bytes, length)
    if at + length <= FRAME_BYTES_MAX then
        ffi.copy(buffer + at, bytes, length)
    end
    return at + length
end

-- `bytes` is a Lua string, or a pointer with its `length`.
local function put_string(at, bytes, length)
    length = length or #bytes
    return (put_bytes(put16(at, length), bytes, length))
end

-- Adds a pair to a list of `count` pairs, unless its value is absent. Also returns the new count.
local function put_value(at, count, name, value)
    if not value or value == "" then
        return at, count
    end
    return put_string(put_string(at, name), value), count + 1
end

local function put_added_values(count_at)
    local at, count = put_value(count_at + 2, 0, "key", var.rlnode_key)
    at, count = put_value(at, count, "endpoint", var.rlnode_endpoint)
    at, count = put_value(at, count, "cost", var.rlnode_cost)
    -- The site lists the names of variables and not their values, so no value can be taken for a name.
    local names = var.rlnode_attributes
    if names ~= "" then
        for name in names:gmatch("[%w_]+") do
            at, count = put_value(at, count, "attr." .. name, var[name])
        end
    end
    put16(count_at, count)
    return at
end

local ALL_LINES, NAMES_AS_SENT = 0, 1
local is_truncated = ffi.new("int[1]")
-- Room for the header lines of the largest request so far, which nginx bounds.
local lines
local capacity = 0

-- Calls the two functions beneath `ngx.req.get_headers`, to save its table and two Lua strings for each line.
local function put_headers(at)
    local request = core.get_request()
    local count = ffi.C.ngx_http_lua_ffi_req_get_headers_count(request, ALL_LINES, is_truncated)
    if count > capacity then
        capacity = count
        lines = ffi.new("ngx_http_lua_ffi_table_elt_t[?]", capacity)
    end
    ffi.C.ngx_http_lua_ffi_req_get_headers(request, lines, count, NAMES_AS_SENT)
    at = put16(at, count)
    for index = 0, count - 1 do
        at = put_string(at, lines[index].key.data, lines[index].key.len)
        at = put_string(at, lines[index].value.data, lines[index].value.len)
    end
    return at
end

local function to_frame(id, operation, record_end, length)
    if length > FRAME_BYTES_MAX then
        return nil, rlnode.TOO_LONG
    end
    put16(LENGTH_AT, length)
    put64(ID_AT, id)
    put16(RECORD_AT, record_end - RECORD_AT)
    buffer[OPERATION_AT] = operation
    return ffi.string(buffer, length)
end

-- Encodes the current request, with the `id` and `wait_us` of `call`.
local function encode_request(call)
    local at = put_string(FIELDS_AT, ngx.req.get_method())
    -- A malformed request has no target, and gets here through the site's `error_page`.
    at = put_string(at, var.request_uri or "/")
    at = put_string(at, var.remote_addr)
    at = put_string(at, var.host)
    at = put_added_values(at)
    at = put_headers(at)
    return to_frame(call.id, FORWARD, at, put32(put_bytes(at, "WAIT", 4), call.wait_us))
end

local function encode_report(call)
    local at = put16(FIELDS_AT, call.status)
    at = put64(at, call.bytes)
    at = put_string(at, call.token)
    if call.grpc_status then
        at = put_string(at, call.grpc_status)
    end
    return to_frame(call.id, REPORT, at, at)
end

local function read8(frame, at)
    return (byte(frame, at + 1))
end

local function read16(frame, at)
    return read8(frame, at) + read8(frame, at + 1) * 256
end

local function read32(frame, at)
    return read16(frame, at) + read16(frame, at + 2) * 2 ^ 16
end

-- Returns the string and the offset after it.
local function read_string(frame, at)
    local after = at + 2 + read16(frame, at)
    return sub(frame, at + 3, after), after
end

-- Returns why `reply` has no answer, or nil.
local function fault_of(reply)
    if read8(reply, KIND_AT) ~= REPLY or #reply < NAME_AT then
        return "the node refused the frame"
    end
    local status = read8(reply, STATUS_AT)
    if status ~= 0 then
        return FAULTS[status] or "the node returned status " .. status
    end
end

local function decode_answer(reply)
    local status_at = NAME_AT + read8(reply, NAME_LENGTH_AT)
    local reason, token_at = read_string(reply, status_at + 2)
    local token, body_at = read_string(reply, token_at)
    local body, headers_at = read_string(reply, body_at)
    return {
        status = read16(reply, status_at),
        limit_name = sub(reply, NAME_AT + 1, status_at),
        reason = reason,
        delay_s = (read32(reply, DELAY_AT) + read32(reply, DELAY_AT + 4) * 2 ^ 32) / 1e9,
        token = token,
        report_needs_bytes = bit.band(read8(reply, FLAGS_AT), NEEDS_BYTES_FLAG) ~= 0,
        body = body,
        headers_at = headers_at,
    }
end

-- Adds the header lines of `reply`, except for a family that the response has already.
local function add_headers(reply, at)
    local has_legacy = header["X-RateLimit-Limit"] or header["X-RateLimit-Remaining"] or header["X-RateLimit-Reset"]
    local has_standard = header["RateLimit"] or header["RateLimit-Policy"]
        or header["RateLimit-Limit"] or header["RateLimit-Remaining"] or header["RateLimit-Reset"]
    local count = read16(reply, at)
    at = at + 2
    for _ = 1, count do
        local name, value
        name, at = read_string(reply, at)
        value, at = read_string(reply, at)
        if not (has_legacy and name:find("^X%-RateLimit") or has_standard and name:find("^RateLimit")) then
            header[name] = value
        end
    end
end

local forwarder = setmetatable({}, client.limiter)
forwarder.__index = forwarder

-- Creates a limiter that forwards requests. Raises an error that names an invalid option.
local function new(options)
    client.checked(not options.attributes, "attributes", "an option here; set `$rlnode_attributes`")
    for _, name in ipairs({ "paths", "ambiguous_paths" }) do
        client.checked(not options[name], name, "an option here, because the node reads the path")
    end
    -- `put_headers` needs these. If a version of the module lacks them, nginx must fail to start, and not in each request.
    assert(ffi.C.ngx_http_lua_ffi_req_get_headers_count and ffi.C.ngx_http_lua_ffi_req_get_headers)
    local self = setmetatable(client.new_limiter(options), forwarder)
    -- All ones ask for a notice. No node waits longer than a second.
    self.wait_us = self.wait == "announced" and 2 ^ 32 - 1 or floor(math.min(self.wait, 1e3) * 1e3)
    return self
end

-- A refusal concerns one caller, so a cache in front must not serve it to others.
function forwarder:refuse(...)
    header["Cache-Control"] = "no-store"
    return client.limiter.refuse(self, ...)
end

-- For the rewrite phase. Asks the node once for each request, and ends the request if the node refuses it.
function forwarder:protect()
    if var.rlnode == "off" or var.rlnode_verdict ~= "" or ngx.is_subrequest then
        return
    end
    self:connect()
    local reply, fault = self.link:exchange({ id = 0, wait_us = self.wait_us }, encode_request)
    fault = fault or fault_of(reply)
    if fault == rlnode.TOO_LONG then
        var.rlnode_verdict = "denied"
        return self:refuse(431)
    end
    if fault then
        return self:protect_alone(fault)
    end
    local answer = decode_answer(reply)
    if answer.status ~= PASSES then
        var.rlnode_verdict = "denied"
        var.rlnode_limit = answer.limit_name
        var.rlnode_reason = answer.reason
        add_headers(reply, answer.headers_at)
        return self:refuse(answer.status, nil, answer.body)
    end
    var.rlnode_verdict = "allowed"
    var.rlnode_reply = reply
    if answer.token ~= "" then
        var.rlnode_token = answer.token
        var.rlnode_body_token = answer.report_needs_bytes and answer.token or ""
    end
    if answer.delay_s > 0 then
        ngx.sleep(answer.delay_s)
    end
end

local function response_status()
    local status = tonumber(var.status)
    -- A guesser who hangs up during `auth_delay` has learnt that its password is wrong.
    -- With `satisfy any`, a caller without a password has the challenge while `auth_request` decides.
    if status == HUNG_UP and header["WWW-Authenticate"] and var.remote_user then
        return ngx.HTTP_UNAUTHORIZED
    end
    return status
end

-- The first `grpc-status` in the response's head, or nil.
local function grpc_status()
    local value = header["grpc-status"]
    if type(value) == "table" then
        value = value[1]
    end
    return value and sub(value, 1, GRPC_STATUS_BYTES_MAX)
end

-- Sends the report whose token is in `variable`, unless it has been sent.
local function report(self, variable, bytes)
    local token = var[variable]
    if token == "" then
        return
    end
    var[variable] = ""
    local call = { token = token, status = response_status(), grpc_status = grpc_status(), bytes = bytes }
    local _, fault = self.link:submit(call, encode_report)
    if fault then
        self:count_unanswered(fault)
    end
end

-- For the header filter. Adds the rate limit headers, and reports the status.
function forwarder:header_filter()
    local reply = var.rlnode_reply
    if reply == "" or ngx.is_subrequest then
        return
    end
    local answer = decode_answer(reply)
    add_headers(reply, answer.headers_at)
    -- A caller who knows the status can still put off the end of its request, by withholding its body.
    if answer.token ~= "" then
        report(self, "rlnode_token", HEAD)
    end
end

-- For the log phase. Reports the bytes, and the status if the header filter has not run.
function forwarder:log()
    if ngx.is_subrequest then
        return
    end
    report(self, "rlnode_token", HEAD)
    if var.rlnode_body_token ~= "" and var.body_bytes_sent ~= "0" then
        report(self, "rlnode_body_token", tonumber(var.body_bytes_sent))
    end
end

return { new = new }
