-- Returns the id of the job that has a unique key.
--
-- ARGV: the key, and optionally the id of a job to take it away from.
local key, now = ARGV[1], clock()
local id = holder(key, now)
if id and id == ARGV[2] then
  redis.call('HDEL', unique, key)
  redis.call('ZREM', unique_held, key)
end
return id or false
