-- Deletes jobs that export.lua has listed, unless they are running, and frees their keys.
--
-- ARGV: the place and the stored value of each job.
-- Returns which of them were deleted, counted from 0.
local now = clock()
-- Permits the writes on a server that is out of memory; see claim.lua.
redis.call('ZREM', blocked, '')

-- Lookups build it again, which is cheaper than keeping it up while the queue is emptied.
if is_indexed() then
  drop_index()
end

-- A list has no command that deletes by index, so jobs are replaced with this, and deleted together.
local MARK = 'moved'
local marked = 0
-- Bounds the searches for jobs that workers have taken. One that is missed is listed again.
local NEAR = 2000

local function mark(record, at)
  if at < 0 or redis.call('LINDEX', ready, at) ~= record then
    -- Jobs before it have left, or it was unblocked or became due.
    at = redis.call('LPOS', ready, record, 'MAXLEN', at + NEAR)
      or redis.call('LPOS', ready, record, 'RANK', -1, 'MAXLEN', NEAR)
  end
  if at then
    redis.call('LSET', ready, at, MARK)
    marked = marked + 1
  end
  return at
end

-- Permits the writes on a server that is out of memory; see claim.lua.
redis.call('ZREM', scheduled, '')
local removed, unblocked, numbers = {}, {}, {}
for i = 1, #ARGV, 2 do
  local place, value = tonumber(ARGV[i]), ARGV[i + 1]
  local record = place == -2 and string.sub(value, 7) or value
  local job = decode(record, now)
  if place == -2 and redis.call('ZREM', blocked, value) == 1 then
    redis.call('ZREM', blocked_due, value)
    removed[#removed + 1] = job
  elseif place < 0 and redis.call('ZREM', scheduled, record) == 1 or mark(record, place) then
    removed[#removed + 1], unblocked[#unblocked + 1] = job, job
  end
  if #removed > #numbers then
    numbers[#removed] = (i - 1) / 2
  end
end
if marked > 0 then
  redis.call('LREM', ready, marked, MARK)
end
for _, job in ipairs(removed) do
  drop_unique(job, now)
end
-- Last, since this changes the indexes.
for _, job in ipairs(unblocked) do
  finish(job, now)
end
notify(first_due)
return numbers
