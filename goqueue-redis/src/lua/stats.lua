-- Counts the jobs of both layouts. Reads only.
--
-- Returns the numbers of ready, scheduled and running jobs and of dead letters, and for how many
-- milliseconds the oldest ready job has been due.
local now = clock()
local counts, oldest = { 0, 0, 0, 0 }, now

local function count(ready, scheduled, leases, blocked, blocked_due, dead_ids)
  -- Due jobs and jobs with an expired lease count as ready even before a worker has moved them.
  local due = redis.call('ZCOUNT', scheduled, '-inf', now)
  local expired = redis.call('ZCOUNT', leases, '-inf', now)
  local blocked_later = redis.call('ZCOUNT', blocked_due, '(' .. now, '+inf')

  local first_ready = redis.call('LINDEX', ready, 0)
  local first_blocked = redis.call('ZRANGE', blocked, 0, 0)[1]
  oldest = math.min(
    oldest,
    first_ready and #first_ready > 6 and struct.unpack('>I6', first_ready, 2) or now,
    first_blocked and #first_blocked > 12 and struct.unpack('>I6', first_blocked, 8) or now,
    redis.call('ZRANGE', leases, 0, 0, 'WITHSCORES')[2] or now
  )
  -- The ranges of priority.lua.
  for offset = 0, due > 0 and 2 ^ 44 or -1, 2 ^ 43 do
    local score = redis.call('ZRANGEBYSCORE', scheduled, 0 - offset, now, 'WITHSCORES', 'LIMIT', 0, 1)[2]
    oldest = math.min(oldest, (score or now) + offset)
  end
  counts = {
    counts[1] + redis.call('LLEN', ready) + due + expired + redis.call('ZCARD', blocked) - blocked_later,
    counts[2] + redis.call('ZCARD', scheduled) - due + blocked_later,
    counts[3] + redis.call('ZCARD', leases) - expired,
    counts[4] + redis.call('ZCARD', dead_ids),
  }
end

count(ready, scheduled, leases, blocked, blocked_due, dead_ids)
count(old_ready, old_scheduled, old_leases, old_blocked, old_blocked_due, old_dead_ids)
counts[5] = counts[1] > 0 and now - oldest
return counts
