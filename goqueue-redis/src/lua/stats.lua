-- Counts the jobs. Reads only.
--
-- Returns the numbers of ready, scheduled and running jobs and of dead letters, and for how many
-- milliseconds the oldest ready job has been due.
local now = clock()

-- Due jobs and jobs with an expired lease count as ready even before a worker has moved them.
local due = redis.call('ZCOUNT', scheduled, '-inf', now)
local expired = redis.call('ZCOUNT', leases, '-inf', now)
local blocked_later = redis.call('ZCOUNT', blocked_due, '(' .. now, '+inf')

local first_ready = redis.call('LINDEX', ready, 0)
local first_blocked = redis.call('ZRANGE', blocked, 0, 0)[1]
local oldest = math.min(
  now,
  first_ready and #first_ready > 6 and struct.unpack('>I6', first_ready, 2) or now,
  first_blocked and #first_blocked > 12 and struct.unpack('>I6', first_blocked, 8) or now,
  redis.call('ZRANGE', leases, 0, 0, 'WITHSCORES')[2] or now
)
-- The ranges of priority.lua.
for offset = 0, due > 0 and 2 ^ 44 or -1, 2 ^ 43 do
  local score = redis.call('ZRANGEBYSCORE', scheduled, 0 - offset, now, 'WITHSCORES', 'LIMIT', 0, 1)[2]
  oldest = math.min(oldest, (score or now) + offset)
end

local all_ready = redis.call('LLEN', ready) + due + expired + redis.call('ZCARD', blocked) - blocked_later
return {
  all_ready,
  redis.call('ZCARD', scheduled) - due + blocked_later,
  redis.call('ZCARD', leases) - expired,
  redis.call('ZCARD', dead_ids),
  all_ready > 0 and now - oldest,
}
