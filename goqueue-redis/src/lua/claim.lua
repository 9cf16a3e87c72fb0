-- Leases ready jobs, after moving those there that became due or whose lease has expired.
--
-- ARGV: the maximum number of jobs, the duration of the lease in milliseconds, a token for this call
-- (6 bytes), for how many milliseconds a worker that finds no job is notified, the total size of the
-- records at which it stops, and optionally the only priority to take.
-- Returns the milliseconds until the next job is due if none is left now, whether there are more,
-- the records of the jobs, and the number of jobs of a later format, which were postponed.
--
-- A lease is the id of the job, the token, and a number of two bytes: twice the position of the job,
-- from 1, plus 1 if it has an ordering key or a unique key, which must be freed when it ends.
local most, duration, token = tonumber(ARGV[1]), tonumber(ARGV[2]), ARGV[3]
local now = clock()
-- A write that needs no memory. After it, a server that is out of memory permits the others, so that
-- workers can drain it.
redis.call('ZREM', leases, '')
-- Marks the queue as empty, so that the next push notifies the workers. Returns the milliseconds until a job is due.
local function begin_wait()
  local next_due = math.huge
  for _, key in ipairs({ scheduled, leases }) do
    next_due = math.min(next_due, redis.call('ZRANGE', key, 0, 0, 'WITHSCORES')[2] or math.huge)
  end
  -- See `notify`. Expires if the worker is gone.
  if has_seal() then
    redis.call('SET', waiting, string.format('%d', math.min(next_due, 2 ^ 48)) .. SEAL, 'KEEPTTL')
  else
    redis.call('SET', waiting, next_due, 'PX', ARGV[4])
  end
  return next_due < math.huge and next_due - now
end

local has_due, high, low = redis.call('ZCOUNT', scheduled, '-inf', now) > 0, 0, 0
if has_due then
  promote(now)
end
if recover(now) > 0 or has_due then
  high, low = count_priorities()
end
local normal = redis.call('LLEN', ready)
local priority = ARGV[6] or high > 0 and 'high' or normal > 0 and 'normal' or 'low'
local available = priority == 'normal' and normal or priority == 'high' and high or low

if available == 0 and ARGV[6] then
  return { false, false, {}, 0 }
elseif available == 0 then
  return { begin_wait(), false, {}, 0 }
end

local range, source, first = 'LRANGE', ready, 0
if priority ~= 'normal' then
  range, source, first = 'ZRANGE', scheduled, priority == 'low' and high or 0
end
most = math.min(most, available)

-- Reads one record first, and then as many as fit if they are no larger than the largest so far.
local records, room, largest, step = {}, tonumber(ARGV[5]), 0, 1
repeat
  local asked = math.min(most - #records, step)
  local more = redis.call(range, source, first + #records, first + #records + asked - 1)
  for _, record in ipairs(more) do
    if room > 0 then
      records[#records + 1] = record
      room, largest = room - #record, math.max(largest, #record)
    end
  end
  step = math.min(50, math.ceil(room / largest))
until #more < asked or #records == most or room <= 0

local jobs, held, expiries = {}, {}, {}
-- As text, so that Redis does not convert it for each job.
local expiry = string.format('%.0f', now + duration + 1)
for _, record in ipairs(records) do
  local is_current = string.byte(record, 1) == 1
  if not is_current and is_newer(record) then
    -- For a worker that can read it.
    schedule(record, now + 30000)
  else
    local i, has_keys = #jobs + 1, false
    if not is_current or string.sub(record, 28, 35) ~= NO_KEYS_OR_ERROR then
      record = valid(record, now)
      has_keys = string.sub(record, 28, 31) ~= '\0\0\0\0'
    end
    local lease = string.sub(record, 8, 23) .. token .. struct.pack('>I2', i * 2 + (has_keys and 1 or 0))
    jobs[i] = record
    held[i * 2 - 1], held[i * 2] = lease, record
  end
end
if #jobs > 0 then
  -- Backwards, since a small sorted set searches for the place of each member from the front.
  for i = 1, #held, 2 do
    expiries[i], expiries[i + 1] = expiry, held[#held - i]
  end
  redis.call('HSET', running, unpack(held))
  redis.call('ZADD', leases, unpack(expiries))
  if is_indexed() then
    local places = {}
    for i = 1, #held, 2 do
      places[i], places[i + 1] = string.sub(held[i], 1, 16), 'l' .. held[i]
    end
    redis.call('HSET', ids, unpack(places))
  end
end
-- Removed last: if the script fails, no job is lost.
if source == ready then
  redis.call('LTRIM', ready, #records, -1)
elseif #jobs > 0 then
  redis.call('ZREMRANGEBYRANK', scheduled, first, first + #jobs - 1)
end
local left = (ARGV[6] and available or high + normal + low) - #records
local has_more = #jobs == 0 or left > 0
local next_due = not has_more and not ARGV[6] and begin_wait()
if next_due and next_due <= 0 then
  -- More jobs are due than one call moves.
  next_due, has_more = false, true
end
return { next_due, has_more, jobs, #records - #jobs }
