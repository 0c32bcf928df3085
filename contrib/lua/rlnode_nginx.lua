-- The part of the client for nginx that talks to the node. rlnode_forward.lua extends it, and sites load only that.
--
-- A `link` carries the checks of one worker to the node, and judges whether the node is silent. A `limiter` turns a
-- request into a check, and the answer into a response.

local rlnode = require("rlnode")
local semaphore = require("ngx.semaphore")

-- A link counts rounds instead of time. Each round takes at least one turn of the worker's event loop, so a busy worker
-- reads the node's replies before it blames the node.
local ROUND_S = 0.005
local TIMEOUT_MS = 500
-- The node defers at most this many frames of one connection. Further checks wait in the worker.
local IN_FLIGHT_MAX = 256
local QUEUED_MAX = 65536
-- About as much as a unix socket takes at once. The time of a frame must not run while large ones keep it in the worker.
local UNREAD_BYTES_MAX = 128 * 1024
local READ_BYTES = 65536
-- How soon an idle link notices that its worker exits.
local IDLE_S = 1
-- A probe after this many idle periods keeps the connection open.
local IDLE_PERIODS_MAX = 60
-- Only a last resort, since the rounds detect a silent node.
local SOCKET_TIMEOUT_MS = 2 * IDLE_PERIODS_MAX * IDLE_S * 1e3
local WARNING_PERIOD_S = 10

-- The fault of a check that the worker could not get to a working node. A caller can provoke it, so it never fails open.
local OVERLOADED = "too many checks are waiting"
local TIMED_OUT = "timeout"

local link = {}
link.__index = link

-- The links of this worker, so that limiters with equal options share one.
local links = {}

local function link_for(options)
    local name = ("%s %s %s"):format(options.target, options.timeout_ms, options.away_s)
    links[name] = links[name] or setmetatable({
        options = options,
        rounds_max = math.ceil(options.timeout_ms / 1e3 / ROUND_S),
        -- The calls that wait for their turn form a list from `first` to `last`. `sent` has the others by id.
        queued = 0,
        sent = {},
        in_flight = 0,
        last_id = 0,
        round = 0,
        -- The number of bytes sent so far, and the end of the last frame among them that has a reply.
        sequence = 0,
        answered = 0,
        -- While the link has a `fault`, checks get it at once.
        starts_at_s = 0,
        has_work = semaphore.new(),
        has_sent = semaphore.new(),
        spare_semaphores = {},
    }, link)
    return links[name]
end

local function wake(waiters)
    if waiters:count() < 0 then
        waiters:post()
    end
end

-- Queues the frame that `encode` makes of `check`, and does not wait. Returns the call, or nil and the fault.
function link:submit(check, encode)
    self:start()
    local call, fault = self:new_call(check, encode)
    if not call or self.fault then
        return nil, fault or self.fault
    end
    if self.queued >= QUEUED_MAX then
        return nil, OVERLOADED
    end
    self:enqueue(call)
    return call
end

-- Like `submit`, but returns the node's reply.
function link:exchange(check, encode)
    local call, fault = self:submit(check, encode)
    if not call then
        return nil, fault
    end
    local spare = self.spare_semaphores
    call.is_done = table.remove(spare) or semaphore.new()
    while not call.is_done:wait(IDLE_S) do
        if self.state == "starting" then
            self:stop("nginx has no room for a timer; raise `worker_connections`")
        end
    end
    if #spare < IN_FLIGHT_MAX then
        spare[#spare + 1] = call.is_done
    end
    return call.reply, call.fault
end

function link:new_call(check, encode)
    self.last_id = (self.last_id + 1) % 2 ^ 48
    check.id = self.last_id
    local frame, fault = encode(check)
    if not frame then
        return nil, fault
    end
    -- Naming every field here saves the table from growing.
    return { id = check.id, frame = frame, sequence = 0, due = 0, is_done = false, after = false, reply = false }
end

function link:enqueue(call)
    if self.queued == 0 then
        self.first = call
    else
        self.last.after = call
    end
    self.last = call
    self.queued = self.queued + 1
    wake(self.has_work)
end

function link:dequeue()
    local call = self.first
    self.first = call.after
    call.after = false
    self.queued = self.queued - 1
    return call
end

function link:may_send()
    if self.queued == 0 or self.in_flight == IN_FLIGHT_MAX then
        return false
    end
    -- Frames that were lost or given up never get a reply, and must not hold back others.
    return self.sequence - self.answered < UNREAD_BYTES_MAX or self.in_flight == 0
end

-- Waits until calls may be sent, and returns them.
function link:take_batch()
    while not self:may_send() do
        self.has_work:wait(IDLE_S)
    end
    local calls = {}
    while self:may_send() do
        local call = self:dequeue()
        self.sequence = self.sequence + #call.frame
        call.sequence = self.sequence
        call.due = self.round + self.rounds_max
        self.sent[call.id] = call
        self.in_flight = self.in_flight + 1
        calls[#calls + 1] = call
    end
    wake(self.has_sent)
    return calls
end

function link:withdraw(call)
    self.sent[call.id] = nil
    self.in_flight = self.in_flight - 1
    if self.queued > 0 then
        wake(self.has_work)
    end
end

local function fail(call, fault)
    call.fault = fault
    if call.is_done then
        call.is_done:post()
    end
end

function link:handle_frame(id, frame)
    local call = self.sent[id]
    if not call then
        return
    end
    local wait_s = rlnode.notice(frame)
    self.answered = math.max(self.answered, call.sequence)
    if wait_s then
        call.due = call.due + math.ceil(wait_s / ROUND_S)
        return wake(self.has_work)
    end
    self:withdraw(call)
    self.fault = nil
    self.starts_at_s = 0
    call.reply = frame
    if call.is_done then
        call.is_done:post()
    end
end

-- Gives `fault` to every call, and to new ones until the node answers again.
function link:give_up(fault)
    self.fault = fault
    for _, call in pairs(self.sent) do
        self:withdraw(call)
        fail(call, fault)
    end
    while self.queued > 0 do
        fail(self:dequeue(), fault)
    end
end

function link:end_round()
    self.round = self.round + 1
    for _, call in pairs(self.sent) do
        if call.due <= self.round then
            return self:give_up(TIMED_OUT)
        end
    end
end

-- Counts rounds while calls are outstanding, and otherwise sends probes. Ends when the worker exits.
function link:watch()
    local idle_periods = 0
    while self.in_flight + self.queued > 0 or not ngx.worker.exiting() do
        if self.in_flight + self.queued > 0 then
            idle_periods = 0
            ngx.sleep(ROUND_S)
            self:end_round()
        elseif not self.has_sent:wait(self.fault and self.options.away_s or IDLE_S) then
            idle_periods = idle_periods + 1
            if self.fault or idle_periods >= IDLE_PERIODS_MAX then
                self:enqueue(self:new_call({ key = rlnode.EMPTY_KEY, cost = 0, peek = true }, rlnode.question))
            end
        end
    end
    return "the worker exits"
end

-- Runs a method in a thread of the link's timer. When it returns its fault, the timer ends with all threads and sockets.
function link:spawn(method, socket)
    ngx.thread.spawn(function()
        local _, fault = pcall(method, self, socket)
        self:stop(fault)
        ngx.exit(ngx.OK)
    end)
end

function link:write_stream()
    local socket = ngx.socket.tcp()
    socket:settimeout(SOCKET_TIMEOUT_MS)
    local is_open, fault = socket:connect(self.options.target)
    if is_open then
        self:spawn(self.read_stream, socket)
    end
    while is_open do
        local frames = self:take_batch()
        for at = 1, #frames do
            frames[at] = frames[at].frame
        end
        is_open, fault = socket:send(frames)
    end
    return fault
end

function link:read_stream(socket)
    local rest = ""
    while true do
        local bytes, fault = socket:receiveany(READ_BYTES)
        if not bytes then
            return fault
        end
        bytes = rest .. bytes
        local at = 1
        local length, id = rlnode.frame(bytes)
        while length and at + length - 1 <= #bytes do
            self:handle_frame(id, bytes:sub(at, at + length - 1))
            at = at + length
            length, id = rlnode.frame(bytes, at)
        end
        rest = bytes:sub(at)
        if not length and #rest >= rlnode.HEADER_BYTES then
            return "the reply is not a frame; is this the node's stream socket?"
        end
    end
end

local function run(_, self)
    if self.state ~= "starting" then
        return
    end
    self.state = "running"
    self:spawn(self.watch)
    self:spawn(self.write_stream)
end

-- Connects in a timer, because a socket cannot outlive the request that has opened it.
function link:start()
    if self.state or ngx.now() < self.starts_at_s then
        return
    end
    -- Unless the node answers in between, the next attempt must wait.
    self.starts_at_s = ngx.now() + self.options.away_s
    local is_started, fault = ngx.timer.at(0, run, self)
    self.state = is_started and "starting"
    self.fault = fault
end

function link:stop(fault)
    self.state = nil
    self:give_up(fault)
end

local limiter = {}
limiter.__index = limiter

local PROBLEM = '{"type":"about:blank","title":"%s","status":%d}\n'
local TITLES = {
    [429] = "Too Many Requests",
    [431] = "Request Header Fields Too Large",
    [503] = "Service Unavailable",
}
local FAILURE_MODES = { open = true, closed = true, ["local"] = true }

local function checked(is_sound, name, meaning)
    if not is_sound then
        error("rlnode: `" .. name .. "` is not " .. meaning, 3)
    end
end

-- Creates a limiter. Raises an error that names an invalid option. See docs/connect/recipes/nginx-lua.md.
local function new_limiter(options)
    local self = setmetatable({
        unix = options.unix,
        timeout_ms = options.timeout_ms or TIMEOUT_MS,
        silent = options.silent or "open",
        away_s = options.away_s or 0.2,
        dict = ngx.shared[options.dict or "rlnode"],
        limit = options.limit,
        window_s = options.window_s,
        error_pages = options.error_pages,
        unanswered = 0,
        warns_at_s = 0,
    }, limiter)
    checked(self.dict, "dict", "the name of a lua_shared_dict")
    checked(tostring(self.unix):find("^/"), "unix", "an absolute path")
    self.target = "unix:" .. self.unix
    checked(self.timeout_ms >= 1, "timeout_ms", "1 at least")
    self.wait = options.timeout_ms and options.timeout_ms / 2 or "announced"
    checked(self.away_s > 0, "away_s", "above 0")
    checked(FAILURE_MODES[self.silent], "silent", '"open", "closed" or "local"')
    if self.silent == "local" then
        checked(type(self.limit) == "number" and self.limit >= 1, "limit", "a number of at least 1")
        checked(type(self.window_s) == "number" and self.window_s >= 1, "window_s", "a number of at least 1")
    end
    return self
end

-- Connects this worker. Otherwise its first check does, when a flood may already have taken all of nginx's connections.
function limiter:connect()
    self.link = self.link or link_for(self)
    self.link:start()
end

-- Returns the decision, or nil and the fault.
function limiter:ask(check)
    if check.endpoint == nil then
        -- A malformed request has no URI. For `http://host?query`, request_uri contains only the query.
        local path = (ngx.var.request_uri or ""):match("^[^?]*")
        check.endpoint = ngx.req.get_method() .. " " .. (path == "" and "/" or path)
    end
    check.endpoint = rlnode.normal(check.endpoint)
    if check.key == nil or check.key == "" then
        check.key = rlnode.EMPTY_KEY
    end
    check.headers, check.wait = true, self.wait
    self.link = self.link or link_for(self)
    local reply, fault = self.link:exchange(check, rlnode.question)
    if not reply then
        return nil, fault
    end
    return rlnode.answer(reply)
end

-- Ends the request with `status`. The other arguments are optional.
function limiter:refuse(status, retry_after_s, body)
    if retry_after_s then
        ngx.header["Retry-After"] = retry_after_s
    end
    if not self.error_pages then
        ngx.status = status
        ngx.header["Content-Type"] = "application/problem+json"
        ngx.print(body or PROBLEM:format(TITLES[status], status))
    end
    return ngx.exit(status)
end

function limiter:enforce(answer)
    local header = ngx.header
    for name, value in pairs(rlnode.headers(answer)) do
        header[name] = value
    end
    if not answer.allowed then
        return self:refuse(429)
    end
    if answer.delay_s and answer.delay_s > 0 then
        ngx.sleep(answer.delay_s)
    end
end

function limiter:count_unanswered(fault)
    local now_s = ngx.now()
    self.unanswered = self.unanswered + 1
    if now_s >= self.warns_at_s then
        ngx.log(ngx.ERR, "rlnode: no answer: ", fault, " (", self.target, "); requests since the last such line: ", self.unanswered)
        self.unanswered = 0
        self.warns_at_s = now_s + WARNING_PERIOD_S
    end
end

-- Decides a request that the node has not decided. The local mode counts by `key`.
function limiter:fall_back(fault, mode, key)
    self:count_unanswered(fault)
    if fault == rlnode.TOO_LONG then
        return self:refuse(431)
    end
    if fault == OVERLOADED or mode == "closed" then
        return self:refuse(503, 1)
    end
    if mode == "local" and self.limit then
        local now_s = ngx.now()
        local window = math.floor(now_s / self.window_s)
        -- A full dictionary evicts the oldest counters, which errs towards admitting requests.
        local count = self.dict:incr("count:" .. window .. ":" .. key, 1, 0, 2 * self.window_s)
        if (count or 0) > self.limit then
            return self:refuse(429, math.max(math.ceil((window + 1) * self.window_s - now_s), 1))
        end
    end
end

-- Checks the current request and ends it on a denial. `check` has the fields of rlnode.question, except `id`,
-- `headers` and `wait`. The endpoint defaults to the method and path, and the key to rlnode.EMPTY_KEY.
function limiter:access(check)
    local answer, fault = self:ask(check)
    if answer then
        return self:enforce(answer)
    end
    return self:fall_back(fault, self.silent, check.key)
end

-- Mapped addresses and those of NAT64 stand for IPv4 callers, who would all share one /64.
local MAPPED_PREFIX = ("\0"):rep(10) .. "\255\255"
local NAT64_PREFIX = "\0\100\255\155"

-- The bytes that name the caller. As in the node, that is its address, or the /64 of an IPv6 address.
local function caller_of(address)
    if #address ~= 16 or address:sub(1, 12) == MAPPED_PREFIX or address:sub(1, 4) == NAT64_PREFIX then
        return address
    end
    return address:sub(1, 8)
end

-- The end of `protect` for a request that the node has not decided.
function limiter:protect_alone(fault)
    local var = ngx.var
    var.rlnode_verdict = "silent"
    local mode = var.rlnode_silent
    return self:fall_back(fault, FAILURE_MODES[mode] and mode or self.silent, caller_of(var.binary_remote_addr))
end

return { new_limiter = new_limiter, limiter = limiter, checked = checked }
