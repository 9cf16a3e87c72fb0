-- Moves jobs that became due or whose lease has expired to the ready list, and deletes expired dead
-- letters and unique keys. Each a bounded number. Deletes the index of ids once the queue is short, or the
-- index has more marks of former copies than jobs.
--
-- ARGV: the retention of dead letters in milliseconds.
-- Returns the numbers of promoted jobs, recovered jobs and deleted dead letters, and whether there may
-- be more.
local now = clock()
-- Permits the writes on a server that is out of memory; see claim.lua.
redis.call('ZREM', leases, '')

if redis.call('EXISTS', ids) == 1 and index_state() then
  local jobs = waiting_jobs()
  if jobs < FEW / 2 or tonumber(redis.call('HGET', ids, 'marks') or 0) > jobs then
    drop_index()
    redis.call('DEL', ids)
  end
end

local promoted, recovered = promote(now), recover(now)
if promoted + recovered > 0 then
  notify(now)
end

local expired = redis.call('ZRANGEBYSCORE', dead_times, '-inf', now - ARGV[1], 'LIMIT', 0, MOST)
delete_dead(expired)

local free = redis.call('ZRANGEBYSCORE', unique_held, '-inf', now, 'LIMIT', 0, MOST)
if #free > 0 then
  redis.call('HDEL', unique, unpack(free))
  redis.call('ZREM', unique_held, unpack(free))
end
local has_more = math.max(promoted, recovered, #expired, #free) == MOST
return { promoted, recovered, #expired, has_more }
