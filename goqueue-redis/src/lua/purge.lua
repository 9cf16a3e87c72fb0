-- Deletes some of the jobs that are not running, and frees their keys. Blocked jobs go first, so that
-- none of them is unblocked.
--
-- Returns how many were deleted; 0 if there are none left.
local MOST = 100
local now = clock()

local members = redis.call('ZRANGE', blocked, 0, MOST - 1)
for _, member in ipairs(members) do
  local job = decode(string.sub(member, 7), now)
  if job.newer then
    return refuse_newer()
  end
  redis.call('ZREM', blocked, member)
  redis.call('ZREM', blocked_due, member)
  unindex(job.id)
  drop_unique(job, now)
end
if #members > 0 then
  return #members
end

local records = redis.call('LRANGE', ready, 0, MOST - 1)
for _, record in ipairs(redis.call('ZRANGE', scheduled, 0, MOST - 1)) do
  records[#records + 1] = record
end
for _, record in ipairs(records) do
  if is_newer(record) then
    return refuse_newer()
  end
end
redis.call('LTRIM', ready, MOST, -1)
redis.call('ZREMRANGEBYRANK', scheduled, 0, MOST - 1)
for _, record in ipairs(records) do
  local job = decode(record, now)
  unindex(job.id)
  drop_unique(job, now)
  finish(job, now)
end
return #records
