-- Stores jobs in layout 1. Of ten jobs, one is in the set of delayed jobs, one has one of 1,000 ordering
-- keys, and one has a unique key.
--
-- KEYS: ready, scheduled, lanes, parked, unique.
-- ARGV: for each job its number, id and body.
local ready, scheduled, ordering, blocked, unique = unpack(KEYS)
local now = redis.call('TIME')[1] * 1000
for i = 1, #ARGV, 3 do
  local number, id, body = unpack(ARGV, i, i + 2)
  -- The kinds 1 and 2 are also the flags of their keys.
  local kind = number % 10
  local key = kind == 1 and tostring(number % 10000) or kind == 2 and number
  local keys = key and struct.pack('>BI2c0', kind, #key, key) or '\0'
  local record = struct.pack('>BI6c16I4', 1, now, id, 0) .. keys .. body
  local position = kind == 1 and redis.call('HINCRBY', ordering, '', 1)
  if kind == 2 then
    redis.call('HSET', unique, key, id .. struct.pack('>BI6', 1, 0))
  end
  if kind == 1 and redis.call('HSETNX', ordering, key, position) == 0 then
    redis.call('ZADD', blocked, redis.call('HGET', ordering, key), struct.pack('>I6', position) .. record)
  elseif kind == 3 then
    redis.call('ZADD', scheduled, now, record)
  else
    redis.call('RPUSH', ready, record)
  end
end
