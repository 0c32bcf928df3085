-- Encodes checks and decodes replies in version 1 of the binary protocol (docs/reference/protocol.md), one check per frame.
--
-- Runs on Lua 5.1 to 5.4 and LuaJIT. It does no I/O, which rlnode_nginx.lua adds.
-- On a Lua without integers, values above 2^53 lose precision.

local rlnode = {}

local HEADER_BYTES = 20
-- The fixed parts of a request record and of a reply record.
local CHECK_BYTES, RECORD_BYTES = 14, 64
local NOTICE_BYTES = 24
local REQUEST, REPLY, NOTICE = 1, 2, 4
local CHECK, PEEK = 1, 2

rlnode.HEADER_BYTES = HEADER_BYTES

-- The error of rlnode.question for an oversized check. Callers can provoke it, so a gateway must not fail open on it.
rlnode.TOO_LONG = "the check does not fit into a frame of 65507 bytes"
-- The key for anonymous callers. The node uses the same key for other gateways.
rlnode.EMPTY_KEY = "-"

local FRAME_BYTES_MAX = 65507
-- In a wait, this value leaves the choice to the node.
local UNSET = ("\255"):rep(4)
-- No node defers a check for longer.
local WAIT_MS_MAX = 1000
-- The wait of a node that ignores the request for the needed wait.
local OLD_NODE_WAIT_MS = 5

local REASONS = { [0] = "ok", "limit", "share", "isolated", "deny", "banned", "unmatched", "full" }

local floor, byte, char = math.floor, string.byte, string.char

-- Integers are little-endian. These functions have no loops, so that LuaJIT compiles them into their callers.
local function packed16(number)
    return char(number % 256, floor(number / 256) % 256)
end

local function packed32(number)
    return char(number % 256, floor(number / 2 ^ 8) % 256, floor(number / 2 ^ 16) % 256, floor(number / 2 ^ 24) % 256)
end

local function packed64(number)
    return packed32(number % 2 ^ 32) .. packed32(floor(number / 2 ^ 32))
end

local function unpacked16(bytes, at)
    local a, b = byte(bytes, at, at + 1)
    return a + b * 256
end

local function unpacked32(bytes, at)
    local a, b, c, d = byte(bytes, at, at + 3)
    return a + b * 0x100 + c * 0x10000 + d * 0x1000000
end

-- Returns nil for all ones, which mean "no value" or "never".
local function unpacked64(bytes, at)
    local low, high = unpacked32(bytes, at), unpacked32(bytes, at + 4)
    if low == 0xFFFFFFFF and high == 0xFFFFFFFF then
        return nil
    end
    return low + high * 0x100000000
end

local function seconds_up(number, per_second)
    return number and math.ceil(number / per_second)
end

local function is_whole(number, least, most)
    return type(number) == "number" and number >= least and number <= most and number % 1 == 0
end

local function is_text(text, least, most)
    return type(text) == "string" and #text >= least and (not most or #text <= most)
end

-- Decodes needless escapes, converts the others to upper case, and escapes bytes that a URL cannot contain.
local function normal_segment(segment)
    segment = segment:gsub("%%(%x?%x?)", function(digits)
        local decoded = #digits == 2 and char(tonumber(digits, 16))
        if not decoded then
            -- This `%` starts no escape, so it is literal.
            return "%25" .. digits
        end
        return decoded:find("^[A-Za-z0-9._~{}-]") and decoded or "%" .. digits:upper()
    end)
    return (segment:gsub("[^A-Za-z0-9._~{}!$&'()*+,;=:@%[%]%%-]", function(other)
        return ("%%%02X"):format(byte(other))
    end))
end

-- Normalises a path, with an optional word before it: `POST //%6cogin?x=1` becomes `POST /login`. Other endpoints stay
-- unchanged. The result must equal the node's own normal form (docs/reference/http.md#paths).
function rlnode.normal(endpoint)
    -- Most paths only lose their query.
    local plain, next_byte = endpoint:match("^([^ /]+ /[a-z/0-9._A-Z~-]*)(.?)")
    if (next_byte == "" or next_byte == "?") and not plain:find("//", 1, true) and not plain:find("/.", 1, true) then
        return plain
    end
    local word, target = endpoint:match("^([^ /]+ )(.*)$")
    if not word then
        word, target = "", endpoint
    end
    local path = target
    if target:sub(1, 1) ~= "/" then
        local scheme, rest = target:match("^(%a+)://[^/?#]*(.*)$")
        scheme = scheme and scheme:lower()
        if scheme ~= "http" and scheme ~= "https" then
            return endpoint
        end
        path = rest
    end
    path = path:match("^[^?#]*")
    local segments, is_folder = {}, false
    for segment in path:gmatch("[^/]+") do
        segment = normal_segment(segment)
        is_folder = segment == "." or segment == ".."
        if segment == ".." then
            segments[#segments] = nil
        elseif segment ~= "." then
            segments[#segments + 1] = segment
        end
    end
    is_folder = (is_folder or path:sub(-1) == "/") and #segments > 0
    return word .. "/" .. table.concat(segments, "/") .. (is_folder and "/" or "")
end

-- Encodes one check as a frame. Returns nil and an error message if the check is invalid.
--
-- check.id          an integer from 0 to 2^48, which the reply repeats
-- check.key         the caller's identity, not empty
-- check.endpoint    the endpoint (default: empty)
-- check.cost        the cost in requests, from 0 to 2^53 (default: 1)
-- check.attributes  a table of at most 16 strings by name
-- check.peek        whether to ask without spending (default: false)
-- check.headers     whether the node should send the values of RateLimit and RateLimit-Policy (default: false)
-- check.wait        asks for the wait that the cluster needs: a bound in milliseconds, or "announced" if the caller
--                   handles rlnode.notice (default: the node's short wait)
--
-- The error is rlnode.TOO_LONG if the frame would exceed 65,507 bytes.
function rlnode.question(check)
    if not is_whole(check.id, 0, 2 ^ 48) then
        return nil, "the id must be a whole number from 0 to 2^48"
    end
    if not is_text(check.key, 1) then
        return nil, "the key must be a non-empty string"
    end
    local endpoint = check.endpoint or ""
    if not is_text(endpoint, 0) then
        return nil, "the endpoint must be a string"
    end
    local attributes, count = "", 0
    for name, value in pairs(check.attributes or {}) do
        if not is_text(name, 1, 64) or not is_text(value, 0) then
            return nil, "an attribute needs a name of 1 to 64 bytes and a string value"
        end
        count = count + 1
        attributes = attributes .. char(#name) .. packed16(#value) .. name .. value
    end
    if count > 16 then
        return nil, "there are more than 16 attributes"
    end
    local cost = ""
    if check.cost ~= nil then
        if not is_whole(check.cost, 0, 2 ^ 53) then
            return nil, "the cost must be a whole number from 0 to 2^53"
        end
        -- An empty unit name means `requests`.
        cost = "\0" .. packed64(check.cost)
    end
    local max_wait, trailer = UNSET, ""
    if check.wait == "announced" then
        trailer = "WAIT" .. UNSET
    elseif check.wait ~= nil then
        if type(check.wait) ~= "number" or not (check.wait >= 0) then
            return nil, 'the wait must be "announced" or a number of milliseconds'
        end
        local bound = packed32(floor(math.min(check.wait, WAIT_MS_MAX) * 1e3))
        trailer = "WAIT" .. bound
        max_wait = check.wait < OLD_NODE_WAIT_MS and bound or UNSET
    end
    local extra = check.headers and "H" or ""
    local record_bytes = CHECK_BYTES + #check.key + #endpoint + #attributes + #cost + #extra
    local length = HEADER_BYTES + record_bytes
    if length > FRAME_BYTES_MAX then
        return nil, rlnode.TOO_LONG
    end
    if length + #trailer > FRAME_BYTES_MAX then
        trailer = ""
    end
    return "RL" .. char(1, REQUEST) .. packed32(length + #trailer) .. packed64(check.id) .. "\0\0\1\0"
        .. packed16(record_bytes) .. char(check.peek and PEEK or CHECK, 0) .. max_wait
        .. char(count, cost == "" and 0 or 1) .. packed16(#check.key) .. packed16(#endpoint)
        .. check.key .. endpoint .. attributes .. cost .. extra .. trailer
end

-- Returns the length and id from the frame header at index `at` (default: 1), or nil if the header is invalid.
function rlnode.frame(bytes, at)
    at = at or 1
    if #bytes - at + 1 < HEADER_BYTES or bytes:sub(at, at + 1) ~= "RL" then
        return nil
    end
    local length = unpacked32(bytes, at + 4)
    if length < HEADER_BYTES or length > FRAME_BYTES_MAX then
        return nil
    end
    return length, unpacked32(bytes, at + 8) + unpacked32(bytes, at + 12) * 0x100000000
end

-- If the frame is a notice, returns the seconds that it adds to the timeout of its check. The reply follows later.
function rlnode.notice(bytes)
    if byte(bytes, 4) ~= NOTICE or byte(bytes, 3) ~= 1 or #bytes < NOTICE_BYTES or rlnode.frame(bytes) ~= #bytes then
        return nil
    end
    return math.min(unpacked32(bytes, HEADER_BYTES + 1) / 1e6, WAIT_MS_MAX / 1e3)
end

-- Returns the header value whose length is at index `at`, and the index after it. Returns nil unless a valid value
-- ends before the index `ends`.
local function header_value(bytes, at, ends)
    local after = at + 2 <= ends and at + 2 + unpacked16(bytes, at)
    local value = after and after <= ends and bytes:sub(at + 2, after - 1)
    if not value or not value:find("^[ -~]*$") then
        return nil, ends
    end
    return value, after
end

-- Decodes a reply into the table below. Returns nil and an error message if the frame has no decision.
--
-- allowed      whether the request may proceed
-- reason       a reason from docs/reference/protocol.md, or nil if this module does not know its code
-- limit_name   the deciding limit, or empty if none matched
-- limit, remaining, reset_at_s (Unix time), reset_after_s, retry_after_s
--              times are rounded up to seconds; nil means "no value" or "never"
-- delay_s      how long an allowed request must wait for its turn, in fractional seconds
-- state, policy
--              the values of RateLimit and RateLimit-Policy; empty means no header, nil that the node sent none
-- hides_quota  whether the node's file turns the headers off for this answer
function rlnode.answer(bytes)
    local length = rlnode.frame(bytes)
    if not length or #bytes < length or byte(bytes, 3) ~= 1 then
        return nil, "the reply is not a version 1 frame"
    end
    if byte(bytes, 4) ~= REPLY then
        return nil, "the node refused the frame"
    end
    local at = HEADER_BYTES + 1
    if length < HEADER_BYTES + RECORD_BYTES or unpacked16(bytes, 19) ~= 1 then
        return nil, "the reply does not contain exactly one decision"
    end
    local record = unpacked16(bytes, at)
    local name = byte(bytes, at + 6)
    if record < RECORD_BYTES + name or HEADER_BYTES + record > length then
        return nil, "the reply is truncated"
    end
    local status = byte(bytes, at + 2)
    if status ~= 0 then
        return nil, "the node returned status " .. status
    end
    local delay = unpacked64(bytes, at + 48)
    local has_details = byte(bytes, at + 7) > 0
    local ends = at + record
    local state, policy_at = header_value(bytes, has_details and ends or at + RECORD_BYTES + name, ends)
    return {
        state = state,
        policy = (header_value(bytes, policy_at, ends)),
        hides_quota = byte(bytes, at + 3) % 128 >= 64,
        allowed = byte(bytes, at + 3) % 2 == 1,
        reason = REASONS[byte(bytes, at + 4)],
        limit_name = bytes:sub(at + RECORD_BYTES, at + RECORD_BYTES + name - 1),
        limit = unpacked64(bytes, at + 8),
        remaining = unpacked64(bytes, at + 16),
        reset_after_s = seconds_up(unpacked64(bytes, at + 24), 1e9),
        reset_at_s = seconds_up(unpacked64(bytes, at + 32), 1e3),
        retry_after_s = seconds_up(unpacked64(bytes, at + 40), 1e9),
        delay_s = delay and delay / 1e9,
    }
end

-- Builds RateLimit from the deciding limit alone. The reset is the time of the next unit only if one unit is missing.
local function own_state(answer)
    local time
    if not answer.allowed then
        time = answer.retry_after_s
    elseif answer.limit - answer.remaining <= 1 then
        time = answer.reset_after_s
    end
    -- Escape for a structured field string. Limit names contain no other bytes that need it.
    local name = answer.limit_name:gsub('[\\"]', "\\%0")
    local state = ('"%s";r=%d'):format(name, math.min(answer.remaining, 999999999999999))
    return time and state .. (";t=%d"):format(time) or state
end

-- Returns the response headers for a decision, by name. Omits headers that have no value.
function rlnode.headers(answer)
    local headers = {}
    if not answer.allowed and answer.retry_after_s then
        headers["Retry-After"] = ("%d"):format(math.max(answer.retry_after_s, 1))
    end
    if answer.hides_quota or not answer.limit or not answer.remaining then
        return headers
    end
    headers["X-RateLimit-Limit"] = ("%d"):format(answer.limit)
    headers["X-RateLimit-Remaining"] = ("%d"):format(answer.remaining)
    if answer.reset_at_s then
        headers["X-RateLimit-Reset"] = ("%d"):format(answer.reset_at_s)
    end
    if answer.state ~= "" then
        headers["RateLimit"] = answer.state or own_state(answer)
        headers["RateLimit-Policy"] = answer.policy
    end
    return headers
end

return rlnode
