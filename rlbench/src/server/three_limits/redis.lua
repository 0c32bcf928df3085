-- The limits of rlnode.toml, spent all or none, in as few calls as possible. A bucket is one number:
-- the microsecond at which it is full again (GCRA). It expires then.
-- KEYS: the key's bucket, the address's bucket, the key's counter of this month.
-- ARGV[1]: now in milliseconds. Returns: 1 allowed or 0 denied, and the fewest units left.
local MINUTE_US, KEY_UNIT_US, ADDRESS_UNIT_US, MONTHLY = 60e6, 60, 30, 1e9
local now = ARGV[1] * 1000
local stored = redis.call('MGET', KEYS[1], KEYS[2], KEYS[3])
local key_us = math.max((stored[1] or 0) - now, 0) + KEY_UNIT_US
local address_us = math.max((stored[2] or 0) - now, 0) + ADDRESS_UNIT_US
local left = math.min(
    (MINUTE_US - key_us) / KEY_UNIT_US,
    (MINUTE_US - address_us) / ADDRESS_UNIT_US,
    MONTHLY - (stored[3] or 0) - 1)
if left < 0 then
    return {0, 0}
end
redis.call('SET', KEYS[1], now + key_us, 'PX', math.ceil(key_us / 1000))
redis.call('SET', KEYS[2], now + address_us, 'PX', math.ceil(address_us / 1000))
if stored[3] then
    redis.call('INCR', KEYS[3])
else
    redis.call('SET', KEYS[3], 1, 'EX', 31 * 86400)
end
return {1, left}
