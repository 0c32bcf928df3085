-- An nginx client for the access phase. It checks each request over UDP and returns 429 on a denial. It can count
-- locally while the node does not respond. See docs/connect/recipes/nginx-lua.md.

local rlnode = require("rlnode")

local limiter = {}
limiter.__index = limiter

local PROBLEM = '{"type":"about:blank","title":"%s","status":%d}\n'
-- Each request has its own socket, but ports are reused. The id exposes a late reply to an earlier request.
local last_id = 0

local function checked(is_sound, name, meaning)
    if not is_sound then
        error("rlnode: `" .. name .. "` is not " .. meaning, 3)
    end
end

-- Creates a limiter. Raises an error that names an invalid option.
--
-- address     the address of the node's UDP listener (default: "127.0.0.1")
-- port        its port (default: 7400)
-- timeout_ms  how long to wait for a reply (default: 20, which the node extends while it waits for its peers)
-- paths       "normal" (default) normalises paths; "as-sent" drops only the query
-- silent      the failure mode: "open" (default), "closed" (503) or "local"
-- away_s      how long to skip a node that did not respond (default: 0.2)
-- dict        the lua_shared_dict for the outage flag and local counters (default: "rlnode")
-- limit       for "local": requests per key and window; use the cluster's limit divided by the number of hosts
-- window_s    for "local": the length of the window
local function new(options)
    local self = setmetatable({
        address = options.address or "127.0.0.1",
        port = options.port or 7400,
        timeout_ms = options.timeout_ms or 20,
        paths = options.paths or "normal",
        silent = options.silent or "open",
        away_s = options.away_s or 0.2,
        dict = ngx.shared[options.dict or "rlnode"],
        limit = options.limit,
        window_s = options.window_s,
    }, limiter)
    checked(self.dict, "dict", "the name of a lua_shared_dict")
    checked(self.timeout_ms >= 1, "timeout_ms", "1 at least")
    self.wait = options.timeout_ms and options.timeout_ms / 2 or "announced"
    checked(self.away_s > 0, "away_s", "above 0")
    checked(self.paths == "normal" or self.paths == "as-sent", "paths", '"normal" or "as-sent"')
    checked(
        self.silent == "open" or self.silent == "closed" or self.silent == "local",
        "silent", '"open", "closed" or "local"'
    )
    if self.silent == "local" then
        checked(type(self.limit) == "number" and self.limit >= 1, "limit", "a number of at least 1")
        checked(type(self.window_s) == "number" and self.window_s >= 1, "window_s", "a number of at least 1")
    end
    return self
end

-- Returns the decision. On failure, returns nil, an error message, and whether the node failed to respond.
function limiter:ask(check)
    last_id = (last_id + 1) % 2 ^ 48
    check.id, check.headers, check.wait = last_id, true, self.wait
    local question, fault = rlnode.question(check)
    if not question then
        return nil, fault, false
    end
    local socket = ngx.socket.udp()
    local is_sent, error_text = socket:setpeername(self.address, self.port)
    if is_sent then
        is_sent, error_text = socket:send(question)
    end
    local answer
    local is_silent = true
    local ends = ngx.now() + self.timeout_ms / 1e3
    local extension_s = 0
    while is_sent do
        ngx.update_time()
        local left_ms = math.ceil((ends + extension_s - ngx.now()) * 1e3)
        if left_ms < 1 then
            error_text = "timeout"
            break
        end
        socket:settimeout(left_ms)
        local bytes
        bytes, error_text = socket:receive(rlnode.ANSWER_BYTES_MAX)
        if not bytes then
            break
        end
        local _, id = rlnode.frame(bytes)
        -- Ignore late replies to earlier checks.
        local wait_s = id == check.id and rlnode.notice(bytes)
        if wait_s then
            extension_s = wait_s
        elseif id == check.id then
            answer, error_text = rlnode.answer(bytes)
            is_silent = false
            break
        end
    end
    socket:close()
    return answer, error_text, is_silent
end

-- Ends the request with `status`.
local function finish(status, title, headers)
    ngx.status = status
    for name, value in pairs(headers) do
        ngx.header[name] = value
    end
    ngx.header["Content-Type"] = "application/problem+json"
    ngx.print(PROBLEM:format(title, status))
    return ngx.exit(status)
end

-- Counts a request locally. Returns whether it may pass, and the seconds until the window ends.
function limiter:counts(key)
    local now = ngx.now()
    local window = math.floor(now / self.window_s)
    local ends_s = math.ceil((window + 1) * self.window_s - now)
    -- A full dictionary evicts the oldest counters, which errs towards admitting requests.
    local count = self.dict:incr("count:" .. window .. ":" .. key, 1, 0, 2 * self.window_s)
    return (count or 0) <= self.limit, math.max(ends_s, 1)
end

function limiter:fall_back(key)
    if self.silent == "open" then
        return
    end
    if self.silent == "closed" then
        return finish(503, "Service Unavailable", { ["Retry-After"] = "1" })
    end
    local passes, wait_s = self:counts(key)
    if not passes then
        return finish(429, "Too Many Requests", { ["Retry-After"] = tostring(wait_s) })
    end
end

-- Checks the current request and ends it on a denial. `check` has the fields of rlnode.question, except `id`,
-- `headers` and `wait`. The endpoint defaults to the method and path, and the key to rlnode.EMPTY_KEY.
function limiter:access(check)
    if check.endpoint == nil then
        local path = ngx.var.request_uri:gsub("%?.*$", "")
        -- For `http://host?query`, request_uri contains only the query.
        check.endpoint = ngx.req.get_method() .. " " .. (path == "" and "/" or path)
    end
    if self.paths == "normal" then
        check.endpoint = rlnode.normal(check.endpoint)
    end
    if check.key == nil or check.key == "" then
        check.key = rlnode.EMPTY_KEY
    end
    local answer
    if not self.dict:get("away") then
        local fault, is_silent
        answer, fault, is_silent = self:ask(check)
        if not answer then
            ngx.log(ngx.WARN, "rlnode: no answer: ", fault)
        end
        -- An oversized request must not bypass the limit.
        if fault == rlnode.TOO_LONG then
            return finish(431, "Request Header Fields Too Large", {})
        end
        -- An invalid check must not mark the node as down, or one caller could disable it for all callers.
        if is_silent then
            self.dict:set("away", true, self.away_s)
        end
    end
    if not answer then
        return self:fall_back(check.key)
    end
    local headers = rlnode.headers(answer)
    if not answer.allowed then
        return finish(429, "Too Many Requests", headers)
    end
    for name, value in pairs(headers) do
        ngx.header[name] = value
    end
    if answer.delay_s and answer.delay_s > 0 then
        ngx.sleep(answer.delay_s)
    end
end

return { new = new }
