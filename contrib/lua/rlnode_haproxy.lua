-- An HAProxy action that sends a check over the node's unix socket and stores the decision in variables.
-- See docs/connect/recipes/haproxy.md.
--
-- Usage: `http-request lua.rlnode ADDRESS TIMEOUT_MS`, with an address such as `unix@/run/rlnode/rlnode.sock`.
-- The timeout `auto` is 20 ms, which the node extends while it waits for its peers.
--
-- Reads   txn.rlnode.key       the caller's identity; callers without one share a key
--         txn.rlnode.endpoint  the endpoint (default: method and path)
--         txn.rlnode.paths     "as-sent" turns path normalisation off
--         txn.rlnode.cost      the cost in requests (default: 1)
--         txn.rlnode.ip, .path_ignores
--                              the attributes `ip` and `path-ignores`
-- Writes  txn.rlnode.verdict   "allowed", "denied", or "silent" if there is no decision
--         txn.rlnode.limit, .remaining, .reset, .state, .policy, .retry_after
--                              the values of the response headers, if any

local rlnode = require("rlnode")

local VARIABLES = {
    ["X-RateLimit-Limit"] = "limit",
    ["X-RateLimit-Remaining"] = "remaining",
    ["X-RateLimit-Reset"] = "reset",
    ["RateLimit"] = "state",
    ["RateLimit-Policy"] = "policy",
    ["Retry-After"] = "retry_after",
}

-- How long this thread skips a node that did not respond. Otherwise every request would wait for a stalled node
-- until the timeout.
local AWAY_S = 0.2
local WARNING_PERIOD_S = 10

local last_id = 0
local away_until_s = 0
local warns_at_s = 0

local function now_s()
    local now = core.now()
    return now.sec + now.usec / 1e6
end

local function warn(message)
    if now_s() >= warns_at_s then
        warns_at_s = now_s() + WARNING_PERIOD_S
        core.Warning("rlnode: " .. message)
    end
end

-- Returns the next frame, or nil. The connection carries one check, so a frame with another id is invalid.
local function receive(socket, check_id)
    local header = socket:receive(rlnode.HEADER_BYTES)
    local length, id = rlnode.frame(header or "")
    if not length or id ~= check_id or length == rlnode.HEADER_BYTES then
        return nil
    end
    local rest = socket:receive(length - rlnode.HEADER_BYTES)
    return rest and header .. rest
end

-- Returns the decision or nil. The second result is true if the check is too long for a frame.
local function ask(address, timeout_s, check)
    if now_s() < away_until_s then
        return nil
    end
    last_id = (last_id + 1) % 2 ^ 48
    check.id, check.headers = last_id, true
    local question, fault = rlnode.question(check)
    if not question then
        warn(fault)
        return nil, fault == rlnode.TOO_LONG
    end
    local socket = core.tcp()
    socket:settimeout(timeout_s)
    local frame = socket:connect(address) == 1 and socket:send(question) and receive(socket, check.id)
    local wait_s = frame and rlnode.notice(frame)
    if wait_s then
        socket:settimeout(wait_s + timeout_s)
        frame = receive(socket, check.id)
    end
    socket:close()
    if not frame then
        away_until_s = now_s() + AWAY_S
        warn("the node does not answer at " .. address)
        return nil
    end
    local answer, refusal = rlnode.answer(frame)
    if not answer then
        warn(refusal)
    end
    return answer
end

core.register_action("rlnode", { "http-req" }, function(txn, address, timeout_ms)
    local key = txn:get_var("txn.rlnode.key")
    local endpoint = txn:get_var("txn.rlnode.endpoint")
    if not endpoint then
        local path = txn.f:path()
        -- HAProxy finds no path in `http://host?query`.
        endpoint = txn.f:method() .. " " .. (path and path ~= "" and path or "/")
    end
    if txn:get_var("txn.rlnode.paths") ~= "as-sent" then
        endpoint = rlnode.normal(endpoint)
    end
    local cost = txn:get_var("txn.rlnode.cost")
    if cost and not tostring(cost):find("^%d+$") then
        -- Accept only digits, like the node's listeners. Deny, so that a bad cost cannot bypass the limit.
        txn:set_var("txn.rlnode.verdict", "denied")
        return
    end
    local fixed_ms = tonumber(timeout_ms)
    local answer, is_too_long = ask(address, (fixed_ms or 20) / 1e3, {
        wait = fixed_ms and fixed_ms / 2 or "announced",
        key = key and key ~= "" and key or rlnode.EMPTY_KEY,
        endpoint = endpoint,
        cost = cost and tonumber(cost),
        attributes = { ip = txn:get_var("txn.rlnode.ip"), ["path-ignores"] = txn:get_var("txn.rlnode.path_ignores") },
    })
    if not answer then
        -- An oversized request must not bypass the limit.
        txn:set_var("txn.rlnode.verdict", is_too_long and "denied" or "silent")
        return
    end
    for name, value in pairs(rlnode.headers(answer)) do
        txn:set_var("txn.rlnode." .. VARIABLES[name], value)
    end
    txn:set_var("txn.rlnode.verdict", answer.allowed and "allowed" or "denied")
    if answer.allowed and answer.delay_s and answer.delay_s > 0 then
        core.msleep(math.ceil(answer.delay_s * 1e3))
    end
end, 2)
