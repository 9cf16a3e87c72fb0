-- Ends leases, each with its own verdict.
--
-- ARGV: for each lease the lease, `ack`, `retry`, `release`, `wait` or `dead`, the delay in
-- milliseconds, and the error. For `dead` the error begins with the reason, in a line of its own.
-- Returns the positions, from 1, of leases that were lost.
local now = clock()

-- On a server that is out of memory, the errors of an outage would take many times the memory of
-- their jobs. So they are cut. The server only tells that it is full before the first write.
local SHORT_ERROR = 200
local function is_full()
  local reply = redis.pcall('SETRANGE', leases .. ':probe', 0, '')
  return type(reply) == 'table' and string.find(reply.err or '', 'OOM', 1, true) ~= nil
end
local cuts_errors = false
for i = 4, #ARGV, 4 do
  if #ARGV[i] > SHORT_ERROR then
    cuts_errors = is_full()
    break
  end
end

-- Leaves neither half a character nor half a URL, whose password could not be hidden later.
local function shortened(error)
  local start = string.gsub(string.sub(error, 1, SHORT_ERROR), '[\192-\255][\128-\191]*$', '')
  return string.gsub(start, '://[^ \n]*$', '') .. '…'
end

-- Permits the writes on a server that is out of memory; see claim.lua.
redis.call('ZREM', leases, '')

local verdicts = {
  ack = function(job)
    finish(job, now)
  end,
  retry = function(job, due, error)
    job.due, job.attempts, job.error = due, job.attempts + 1, error
    leave_group(job, now)
    store(job, now)
  end,
  release = function(job, due)
    if due > now then
      job.due, job.error = due, ''
      leave_group(job, now)
      store(job, now)
    else
      make_ready(job, now, true)
      first_due = now
    end
  end,
  -- A release with a delay that keeps the place in the group.
  wait = function(job, due)
    job.due, job.error = due, ''
    store(job, now)
  end,
  dead = function(job, _, error)
    job.due, job.attempts, job.error = now, job.attempts + 1, error
    leave_group(job, now)
    add_dead(job, now)
    finish(job, now)
  end,
}

local lost, ended = {}, {}
-- Backwards, so that released jobs keep their order at the front of the queue.
for i = #ARGV - 3, 1, -4 do
  local lease, verdict, delay, error = unpack(ARGV, i, i + 3)
  local record = redis.call('HGET', running, lease)
  if record then
    if cuts_errors and #error > SHORT_ERROR then
      error = shortened(error)
    end
    local due = delay ~= '0' and now + delay + 1 or now
    unindex(lease)
    verdicts[verdict](verdict == 'ack' and keys_of(record) or decode(record, now), due, error)
    redis.call('HDEL', running, lease)
    ended[#ended + 1] = lease
  else
    lost[#lost + 1] = (i + 3) / 4
  end
end
-- If the script fails before this, the leases are removed when they expire.
for first = 1, #ended, 1000 do
  redis.call('ZREM', leases, unpack(ended, first, math.min(first + 999, #ended)))
end
notify(first_due)
return lost
