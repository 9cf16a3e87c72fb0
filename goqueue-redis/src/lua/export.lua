-- Lists ready and then scheduled jobs, each followed by those that it blocks. Reads only.
--
-- ARGV: how many ready and how many scheduled jobs to skip, and the maximum numbers of jobs and bytes.
-- Returns the time, whether the page is full, and for each job its place, its stored value, its record, and whether
-- it has a later format. The place is its index in `ready`, -1 for `scheduled`, or -2 for `blocked`.
local most, most_bytes = tonumber(ARGV[3]), tonumber(ARGV[4])
local now = clock()
local page, size, largest = {}, 0, 0

local function is_full()
  return #page >= most or size >= most_bytes
end

local function append(place, value, record)
  local listed = valid(record, 0)
  if string.sub(listed, 28, 31) ~= '\0\0\0\0' then
    -- Neither a place in a group moves, nor a unique key that a later job has taken.
    local job = decode(listed, now)
    if string.byte(job.ordering_key) == 1 then
      job.ordering_key = ''
    end
    if job.unique_key ~= '' and string.sub(redis.call('HGET', unique, job.unique_key) or job.id, 1, 16) ~= job.id then
      job.unique_key = ''
    end
    listed = encode(job)
  end
  page[#page + 1] = { place, value, listed, is_newer(record) }
  size, largest = size + #value, math.max(largest, #value)
end

-- Visits the values of `range` from an index on, until the page is full. Reads few at a time if they are large.
local function each(at, range, visit)
  while not is_full() do
    local step = largest == 0 and 1 or math.min(50, math.ceil((most_bytes - size) / largest))
    local values = range(at, step)
    for i, value in ipairs(values) do
      if not is_full() then
        visit(at + i - 1, value)
      end
    end
    if #values < step then
      return
    end
    at = at + step
  end
end

-- Several jobs of a group block the same ones.
local seen = {}

local function append_with_blocked(place, record)
  append(place, record, record)
  local key = decode(record, now).ordering_key
  local number = key ~= '' and redis.call('HGET', ordering, key)
  if number and not seen[key] then
    seen[key] = true
    each(0, function(at, count)
      return redis.call('ZRANGEBYSCORE', blocked, number, number, 'LIMIT', at, count)
    end, function(_, member)
      append(-2, member, string.sub(member, 7))
    end)
  end
end

each(tonumber(ARGV[1]), function(at, count)
  return redis.call('LRANGE', ready, at, at + count - 1)
end, append_with_blocked)
each(tonumber(ARGV[2]), function(at, count)
  return redis.call('ZRANGE', scheduled, at, at + count - 1)
end, function(_, record)
  append_with_blocked(-1, record)
end)
return { now, is_full(), page }
