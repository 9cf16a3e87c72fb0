-- Gives valid leases another token.
--
-- ARGV: for each lease the old one and the new one.

-- Permits the writes on a server that is out of memory; see claim.lua.
redis.call('ZREM', leases, '')
for i = 1, #ARGV, 2 do
  local old, new = ARGV[i], ARGV[i + 1]
  local record, expiry = redis.call('HGET', running, old), redis.call('ZSCORE', leases, old)
  if record and expiry then
    redis.call('ZADD', leases, expiry, new)
    redis.call('HSET', running, new, record)
    redis.call('HDEL', running, old)
    redis.call('ZREM', leases, old)
    index_member('l', new)
  end
end
