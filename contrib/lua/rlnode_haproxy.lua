-- An HAProxy action that sends a check over the node's unix socket and stores the decision in variables.
-- See docs/connect/recipes/haproxy-lua.md.
--
-- Usage: `http-request lua.rlnode ADDRESS TIMEOUT_MS`, with an address such as `unix@/run/rlnode/rlnode.sock`.
-- The node is silent once it has answered nobody for that long. The timeout `auto` is 500 ms.
--
-- Reads   txn.rlnode.key       the caller's identity; callers without one share a key
--         txn.rlnode.endpoint  the endpoint (default: method and path)
--         txn.rlnode.paths     "as-sent" turns path normalisation off
--         txn.rlnode.cost      the cost in requests (default: 1)
--         txn.rlnode.ip, .path_ignores
--                              the attributes `ip` and `path-ignores`; the attribute `host` comes from the request
-- Writes  txn.rlnode.verdict   "allowed", "denied", or "silent" if there is no decision
--         txn.rlnode.denied_by the name of the limit that denied the request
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

-- The watchdog counts rounds instead of time, because a busy HAProxy is late for rounds and for answers alike.
local ROUND_MS = 5
local AUTO_TIMEOUT_MS = 500
-- The watchdog's pause while no request waits, and the longest pause of a request that polls.
local IDLE_MS = 20
local PROBE_MS = 100
-- A socket fails this long after the timeout. That only frees it: the watchdog judges the node.
local SOCKET_MARGIN_S = 5
-- The pause before a request tries again to reach a node that serves others.
local RETRY_MS = 50
-- With this many open sockets, further requests share theirs. A busy HAProxy closes sockets more slowly than it opens
-- them, so one for each request of a flood would use up its file descriptors.
local SOCKETS_UNBATCHED_MAX = 16
-- The longest replies to this many questions fit into HAProxy's default buffer. HAProxy would read any rest only when
-- the socket times out.
local BATCH_MAX = 16
local WARNING_PERIOD_S = 10

local WEAK_KEYS = { __mode = "k" }

-- What this thread knows of each node. There is one entry for each pair of the action's arguments, with:
--
-- waiting       the sockets that wait for an answer; those of aborted requests vanish with the garbage
-- sockets       about how many those are
-- batch         the latest batch of questions
-- quiet_rounds  for how many rounds sockets have waited while the node answered none
-- is_silent     no request asks the node until it has answered a probe
local nodes = {}
-- The batches whose task has not run yet.
local unsent = {}
local last_id = 0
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

-- Returns the next frame and its id, or nil.
local function receive(socket)
    local header = socket:receive(rlnode.HEADER_BYTES)
    local length, id = rlnode.frame(header or "")
    if not length or length == rlnode.HEADER_BYTES then
        return nil
    end
    local rest = socket:receive(length - rlnode.HEADER_BYTES)
    -- A socket that closes returns what it has.
    return rest and #header + #rest == length and header .. rest, id
end

local function node_at(address, timeout_ms)
    for _, node in ipairs(nodes) do
        if node.address == address and node.timeout_ms == timeout_ms then
            return node
        end
    end
    local waiting = setmetatable({}, WEAK_KEYS)
    local node = { address = address, timeout_ms = timeout_ms, waiting = waiting, sockets = 0, quiet_rounds = 0 }
    nodes[#nodes + 1] = node
    return node
end

-- Sends a list of questions over a new connection, and stores the replies in the table `replies`, by id.
local function exchange(node, questions, replies)
    local socket, waiting, missing = core.tcp(), node.waiting, #questions
    waiting[socket], node.sockets = true, node.sockets + 1
    socket:settimeout(node.timeout_ms / 1e3 + SOCKET_MARGIN_S)
    local is_sent = socket:connect(node.address) == 1 and socket:send(table.concat(questions))
    while is_sent and missing > 0 do
        local frame, id = receive(socket)
        if not frame then
            break
        end
        node.quiet_rounds = 0
        if not rlnode.notice(frame) then
            replies[id], missing = frame, missing - 1
        end
    end
    waiting[socket], node.sockets = nil, math.max(node.sockets - 1, 0)
    socket:close()
    return replies
end

-- Sends the oldest batch. It runs as a task, because a request may be aborted. It is no closure over its batch, because
-- HAProxy may keep the function of a task for ever.
local function send_batch()
    local batch = table.remove(unsent, 1)
    batch.is_sent = true
    if not batch.node.is_silent then
        exchange(batch.node, batch.questions, batch.replies)
    end
    batch.is_over = true
end

-- Adds a question to the next batch, and returns the reply or nil. Nothing can wake a request, so it polls.
local function exchange_in_batch(node, question, id)
    local batch = node.batch
    if batch and not batch.is_sent and #batch.questions < BATCH_MAX then
        table.insert(batch.questions, question)
    else
        batch = { node = node, questions = { question }, replies = {} }
        node.batch = batch
        table.insert(unsent, batch)
        core.register_task(send_batch)
    end
    local pause_ms = 1
    while not batch.replies[id] and not batch.is_over do
        core.msleep(pause_ms)
        pause_ms = math.min(2 * pause_ms, IDLE_MS)
    end
    return batch.replies[id]
end

-- Ends the wait of all requests for this node.
local function silence(node)
    local waiting = node.waiting
    node.is_silent, node.waiting = true, setmetatable({}, WEAK_KEYS)
    for socket in pairs(waiting) do
        socket:close()
    end
end

local function watch()
    while true do
        local pause_ms = IDLE_MS
        for _, node in ipairs(nodes) do
            if node.is_silent or not next(node.waiting) then
                node.quiet_rounds, node.sockets = 0, 0
            elseif node.quiet_rounds * ROUND_MS >= node.timeout_ms then
                silence(node)
            else
                node.quiet_rounds, pause_ms = node.quiet_rounds + 1, ROUND_MS
            end
        end
        core.msleep(pause_ms)
    end
end

-- Asks a silent node until it answers. It also asks a quiet one, which may only be waiting for its peers.
local function probe()
    local question = assert(rlnode.question({ id = 0, key = rlnode.EMPTY_KEY, peek = true, wait = 0 }))
    while true do
        for _, node in ipairs(nodes) do
            local is_doubted = node.is_silent or node.quiet_rounds * ROUND_MS >= PROBE_MS
            if is_doubted and exchange(node, { question }, {})[0] then
                node.is_silent = false
            end
        end
        core.msleep(PROBE_MS)
    end
end

-- Returns the decision, or nil and a verdict.
local function ask(node, check)
    last_id = (last_id + 1) % 2 ^ 48
    check.id, check.headers = last_id, true
    local question, fault = rlnode.question(check)
    if not question then
        warn(fault)
        -- An oversized request must not bypass the limit.
        return nil, fault == rlnode.TOO_LONG and "denied" or "silent"
    end
    -- The attempts outlast the watchdog's rounds, so a stalled node never leads to a denial.
    for _ = 0, 2 * node.timeout_ms / ROUND_MS do
        local frame
        if node.sockets >= SOCKETS_UNBATCHED_MAX then
            frame = exchange_in_batch(node, question, check.id)
        elseif not node.is_silent then
            frame = exchange(node, { question }, {})[check.id]
        end
        if frame then
            local answer, refusal = rlnode.answer(frame)
            if not answer then
                warn(refusal)
            end
            return answer, "silent"
        end
        -- While other sockets wait, the node may be there, and a flood may have used up some resource.
        if node.is_silent or not next(node.waiting) then
            node.is_silent = true
            warn("the node does not answer at " .. node.address)
            return nil, "silent"
        end
        core.msleep(RETRY_MS)
    end
    return nil, node.is_silent and "silent" or "denied"
end

-- The name in a `Host` header, in lower case and without a port or a final dot, as the node makes it for SPOE.
local function normal_host(authority)
    local name = authority and (authority:match("^%[[^]]*]?") or authority:match("^[^:]*"))
    return name and (name:lower():gsub("%.$", ""))
end

core.register_task(watch)
core.register_task(probe)

core.register_action("rlnode", { "http-req" }, function(txn, address, timeout_ms)
    -- If the caller hangs up, HAProxy abandons the action at any wait, and may still pass the request on.
    txn:set_var("txn.rlnode.verdict", "denied")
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
        return
    end
    local fixed_ms = tonumber(timeout_ms)
    local answer, verdict = ask(node_at(address, fixed_ms or AUTO_TIMEOUT_MS), {
        wait = fixed_ms and fixed_ms / 2 or "announced",
        key = key and key ~= "" and key or rlnode.EMPTY_KEY,
        endpoint = endpoint,
        cost = cost and tonumber(cost),
        attributes = {
            ip = txn:get_var("txn.rlnode.ip"),
            host = normal_host(txn.f:req_fhdr("host")),
            ["path-ignores"] = txn:get_var("txn.rlnode.path_ignores"),
        },
    })
    if not answer then
        txn:set_var("txn.rlnode.verdict", verdict)
        return
    end
    for name, value in pairs(rlnode.headers(answer)) do
        txn:set_var("txn.rlnode." .. VARIABLES[name], value)
    end
    if not answer.allowed and answer.limit_name ~= "" then
        txn:set_var("txn.rlnode.denied_by", answer.limit_name)
    end
    if answer.allowed and answer.delay_s and answer.delay_s > 0 then
        core.msleep(math.ceil(answer.delay_s * 1e3))
    end
    txn:set_var("txn.rlnode.verdict", answer.allowed and "allowed" or "denied")
end, 2)
