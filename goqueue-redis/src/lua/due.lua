-- Shared: moving jobs to the ready list when their time has come, a bounded number per call.
local MOST = 500

-- Moves scheduled jobs that are due. Returns how many.
local function promote(now)
  local due = redis.call('ZRANGEBYSCORE', scheduled, '-inf', now, 'LIMIT', 0, MOST)
  if #due > 0 then
    push_back(due)
    redis.call('ZREMRANGEBYRANK', scheduled, 0, #due - 1)
  end
  return #due
end

-- Moves jobs whose lease has expired, and counts the delivery as lost. Returns how many.
local function recover(now)
  local expired = redis.call('ZRANGEBYSCORE', leases, '-inf', now, 'LIMIT', 0, MOST)
  for _, lease in ipairs(expired) do
    local record = redis.call('HGET', running, lease)
    if record then
      local job = decode(record, now)
      job.due, job.attempts, job.lost = now, job.attempts + 1, math.min(job.lost + 1, 255)
      push_back({ encode(job) })
      redis.call('HDEL', running, lease)
    end
    redis.call('ZREM', leases, lease)
  end
  return #expired
end
