-- Shared: moving jobs to the ready list when their time has come, a bounded number per call.
local MOST = 500

-- Moves scheduled jobs that are due. Returns how many.
local function promote(now)
  local due, normal = redis.call('ZRANGEBYSCORE', scheduled, 0, now, 'LIMIT', 0, MOST), {}
  for _, record in ipairs(due) do
    local is_whole, format, _, _, _, _, _, _, _, at = pcall(struct.unpack, FORMAT, record)
    local offset = is_whole and format == 1 and offset_of(record, at)
    if offset then
      schedule(record, now - offset)
    else
      normal[#normal + 1] = record
    end
  end
  if #normal > 0 then
    push_back(normal)
    local first = redis.call('ZCOUNT', scheduled, '-inf', '(0')
    redis.call('ZREMRANGEBYRANK', scheduled, first, first + #normal - 1)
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
      make_ready(job, now)
      redis.call('HDEL', running, lease)
    end
    redis.call('ZREM', leases, lease)
  end
  return #expired
end
