-- Makes dead letters ready again, without attempts. Those whose unique key is held by a live job stay,
-- and so do those of a later format.
--
-- ARGV: their ids.
-- Returns how many were requeued.
local now = clock()
-- Permits the writes on a server that is out of memory; see claim.lua.
redis.call('ZREM', scheduled, '')

local function requeue(id)
  local record = redis.call('HGET', dead, id)
  if not record or is_newer(record) then
    return 0
  end
  local job = decode(record, now)
  if job.unique_key ~= '' then
    local held_until = redis.call('ZSCORE', unique_held, job.unique_key)
    if not held_until and redis.call('HEXISTS', unique, job.unique_key) == 1 then
      return 0
    end
    take_unique(job, held_until or 0)
  end
  job.due, job.attempts, job.lost, job.error = now, 0, 0, ''
  check_new(job.id)
  add(job, now)
  return delete_dead({ id })
end

local number = 0
for _, id in ipairs(ARGV) do
  number = number + requeue(id)
end
notify(first_due)
return number
