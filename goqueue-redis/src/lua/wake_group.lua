-- Makes the scheduled jobs due that have a place in a group. It reads those that are due soon, a bounded number per call.
--
-- ARGV: the id of the group, the milliseconds within which its jobs are due, and where to continue: a due time, and how
-- many jobs with that time to pass.
-- Returns where to continue, or nil at the end.
local MOST = 1000
local id, now, from, passed = ARGV[1], clock(), tonumber(ARGV[3]), tonumber(ARGV[4])
if redis.call('HEXISTS', ordering, '\1' .. id) == 0 then
  return false
end
if from <= now then
  from, passed = now + 1, 0
end
local first = redis.call('ZCOUNT', scheduled, '-inf', from - 1) + passed
local count = redis.call('ZCOUNT', scheduled, '-inf', now + ARGV[2] + 1) - first

local found = {}
local seen = each(scheduled, first, math.min(count, MOST), function(record)
  found[#found + 1] = joined_group(record, 1) == id and is_readable(record) and record or nil
end)
local next_time = seen < count and tonumber(redis.call('ZRANGE', scheduled, first + seen, first + seen, 'WITHSCORES')[2])
passed = next_time and first + seen - redis.call('ZCOUNT', scheduled, '-inf', next_time - 1)

-- Permits the writes on a server that is out of memory; see claim.lua.
redis.call('ZREM', scheduled, '')
for _, record in ipairs(found) do
  if next_time == tonumber(redis.call('ZSCORE', scheduled, record)) then
    passed = passed - 1
  end
  local job = decode(record, now)
  job.due = now
  make_ready(job, now)
  redis.call('ZREM', scheduled, record)
end
if #found > 0 then
  notify(now)
end
return next_time and { next_time, passed }
