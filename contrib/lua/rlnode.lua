-- Encodes checks and decodes replies in version 1 of the binary protocol (docs/reference/protocol.md), one check per frame.
--
-- Runs on Lua 5.1 to 5.4 and LuaJIT. It does no I/O, because nginx and HAProxy each have their own socket API.
-- On a Lua without integers, values above 2^53 lose precision.

local rlnode = {}

local HEADER_BYTES = 20
local RECORD_BYTES = 64
local NOTICE_BYTES = 24
local REQUEST, REPLY, NOTICE = 1, 2, 4
-- In an eight-byte field, this value means "no value" or "never".
local NONE = ("\255"):rep(8)

rlnode.HEADER_BYTES = HEADER_BYTES
-- The longest reply to one check without details. A rule's name has at most 129 bytes, and the header values 644.
rlnode.ANSWER_BYTES_MAX = HEADER_BYTES + RECORD_BYTES + 129 + 644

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

-- Encodes a little-endian integer.
local function packed(number, bytes)
    local out = {}
    for at = 1, bytes do
        out[at] = char(number % 256)
        number = floor(number / 256)
    end
    return table.concat(out)
end

-- Decodes a little-endian integer of `count` bytes at index `at`.
local function unpacked(bytes, at, count)
    local number = 0
    for index = at + count - 1, at, -1 do
        number = number * 256 + byte(bytes, index)
    end
    return number
end

-- Decodes an eight-byte field. Returns nil for NONE.
local function unpacked64(bytes, at)
    if bytes:sub(at, at + 7) == NONE then
        return nil
    end
    return unpacked(bytes, at, 8)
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
    local attributes, count = {}, 0
    for name, value in pairs(check.attributes or {}) do
        if not is_text(name, 1, 64) or not is_text(value, 0) then
            return nil, "an attribute needs a name of 1 to 64 bytes and a string value"
        end
        count = count + 1
        attributes[count] = char(#name) .. packed(#value, 2) .. name .. value
    end
    if count > 16 then
        return nil, "there are more than 16 attributes"
    end
    table.sort(attributes)
    local cost = ""
    if check.cost ~= nil then
        if not is_whole(check.cost, 0, 2 ^ 53) then
            return nil, "the cost must be a whole number from 0 to 2^53"
        end
        -- An empty unit name means `requests`.
        cost = "\0" .. packed(check.cost, 8)
    end
    local max_wait, trailer = UNSET, ""
    if check.wait == "announced" then
        trailer = "WAIT" .. UNSET
    elseif check.wait ~= nil then
        if type(check.wait) ~= "number" or not (check.wait >= 0) then
            return nil, 'the wait must be "announced" or a number of milliseconds'
        end
        local bound = packed(floor(math.min(check.wait, WAIT_MS_MAX) * 1e3), 4)
        trailer = "WAIT" .. bound
        max_wait = check.wait < OLD_NODE_WAIT_MS and bound or UNSET
    end
    local fields = char(1, 0)
        .. max_wait
        .. char(count, cost == "" and 0 or 1)
        .. packed(#check.key, 2)
        .. packed(#endpoint, 2)
        .. check.key
        .. endpoint
        .. table.concat(attributes)
        .. cost
        .. (check.headers and "H" or "")
    local record = packed(#fields + 2, 2) .. fields
    local length = HEADER_BYTES + #record
    if length > FRAME_BYTES_MAX then
        return nil, rlnode.TOO_LONG
    end
    if length + #trailer <= FRAME_BYTES_MAX then
        record, length = record .. trailer, length + #trailer
    end
    return "RL" .. char(1, REQUEST) .. packed(length, 4) .. packed(check.id, 8) .. "\0\0\1\0" .. record
end

-- Returns the length and id from a frame's header, or nil if the header is invalid.
function rlnode.frame(header)
    if #header < HEADER_BYTES or header:sub(1, 2) ~= "RL" then
        return nil
    end
    local length = unpacked(header, 5, 4)
    if length < HEADER_BYTES or length > FRAME_BYTES_MAX then
        return nil
    end
    return length, unpacked(header, 9, 8)
end

-- If the frame is a notice, returns the seconds that it adds to the timeout of its check. The reply follows later.
function rlnode.notice(bytes)
    local length = rlnode.frame(bytes)
    if length ~= #bytes or length < NOTICE_BYTES or byte(bytes, 3) ~= 1 or byte(bytes, 4) ~= NOTICE then
        return nil
    end
    return math.min(unpacked(bytes, HEADER_BYTES + 1, 4) / 1e6, WAIT_MS_MAX / 1e3)
end

-- Splits a header value, which follows its length, from the rest of `bytes`. Returns nil if there is no valid one.
local function header_value(bytes)
    local length = #bytes >= 2 and unpacked(bytes, 1, 2)
    local value = length and bytes:sub(3, 2 + length)
    if not value or #value < length or value:find("[^ -~]") then
        return nil, ""
    end
    return value, bytes:sub(3 + length)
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
function rlnode.answer(bytes)
    local length = rlnode.frame(bytes)
    if not length or #bytes < length or byte(bytes, 3) ~= 1 then
        return nil, "the reply is not a version 1 frame"
    end
    if byte(bytes, 4) ~= REPLY then
        return nil, "the node refused the frame"
    end
    local at = HEADER_BYTES + 1
    if length < HEADER_BYTES + RECORD_BYTES or unpacked(bytes, 19, 2) ~= 1 then
        return nil, "the reply does not contain exactly one decision"
    end
    local record = unpacked(bytes, at, 2)
    local name = byte(bytes, at + 6)
    if record < RECORD_BYTES + name or HEADER_BYTES + record > length then
        return nil, "the reply is truncated"
    end
    local status = byte(bytes, at + 2)
    if status ~= 0 then
        return nil, "the node returned status " .. status
    end
    local function seconds(offset, per_second)
        local number = unpacked64(bytes, at + offset)
        return number and math.ceil(number / per_second)
    end
    local delay = unpacked64(bytes, at + 48)
    local has_details = byte(bytes, at + 7) > 0
    local state, rest = header_value(has_details and "" or bytes:sub(at + RECORD_BYTES + name, at + record - 1))
    return {
        state = state,
        policy = (header_value(rest)),
        allowed = byte(bytes, at + 3) % 2 == 1,
        reason = REASONS[byte(bytes, at + 4)],
        limit_name = bytes:sub(at + RECORD_BYTES, at + RECORD_BYTES + name - 1),
        limit = unpacked64(bytes, at + 8),
        remaining = unpacked64(bytes, at + 16),
        reset_after_s = seconds(24, 1e9),
        reset_at_s = seconds(32, 1e3),
        retry_after_s = seconds(40, 1e9),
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
    if not answer.limit or not answer.remaining then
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
