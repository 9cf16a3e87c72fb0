-- Lists jobs: first those that no other one blocks, then those blocked by their ordering key. Reads
-- only.
--
-- ARGV: `ready`, `scheduled` or `running`, the maximum number, and the numbers of the cursor.
-- Returns the time, the cursor of the next page if there is one, and the records. The time
-- of a running job is the end of its lease.
local state, most, skip = ARGV[1], tonumber(ARGV[2]), tonumber(ARGV[3])
local now = clock()

-- A cursor is the number of jobs to skip. For scheduled jobs, it counts from a time in one of these sets, which both
-- follow. So no job is left out when earlier ones become due.
local sets = { old_scheduled, old_blocked_due, scheduled, blocked_due }

local function not_due(set, last)
  return redis.call('ZCOUNT', sets[set], '(' .. now, last or '+inf')
end

if ARGV[5] then
  local set, time = tonumber(ARGV[4]), ARGV[5]
  skip = tonumber(time) > now and skip + not_due(set, '(' .. time) or 0
  for earlier = 1, set - 1 do
    skip = skip + not_due(earlier)
  end
end
local skipped = skip

local function cursor_at(position)
  for set, key in ipairs(state == 'scheduled' and sets or {}) do
    local rank = position - not_due(set)
    if rank < 0 then
      local time = redis.call('ZRANGE', key, rank, rank, 'WITHSCORES')[2]
      return string.format('%d.%d.%.0f', position - not_due(set, '(' .. time), set, time)
    end
    position = rank
  end
  return string.format('%d', position)
end

local records = {}
-- For each record, the function that makes it readable for the client.
local readers = {}

-- Appends one part of the listing. `range` returns a number of members after some that are skipped.
local function append(count, range, read)
  local missing = most + 1 - #records
  if skip < count and missing > 0 then
    for _, record in ipairs(range(missing)) do
      records[#records + 1], readers[#records + 1] = record, read
    end
  end
  skip = math.max(0, skip - count)
end

local function append_between(key, first, last, read)
  local count = redis.call('ZCOUNT', key, first, last)
  append(count, function(number)
    -- By rank, since LIMIT passes each skipped member.
    local before = redis.call('ZCOUNT', key, '-inf', last) - count
    return redis.call('ZRANGE', key, before + skip, before + math.min(skip + number, count) - 1)
  end, read)
end

local function list(read, ready, scheduled, running, leases, blocked, blocked_due)
  local function read_blocked(member)
    return read(string.sub(member, 7), now)
  end
  local function read_leased(lease)
    local record = redis.call('HGET', running, lease)
    local expiry = redis.call('ZSCORE', leases, lease)
    return record and struct.pack('>BI6', 1, expiry) .. string.sub(read(record, now), 8)
  end

  if state == 'ready' then
    append(redis.call('LLEN', ready), function(number)
      return redis.call('LRANGE', ready, skip, skip + number - 1)
    end, read)
    append_between(scheduled, '-inf', now, read)
    append_between(leases, '-inf', now, read_leased)
    append(redis.call('ZCARD', blocked), function(number)
      return redis.call('ZRANGE', blocked, skip, skip + number - 1)
    end, function(member)
      local record = read_blocked(member)
      return struct.unpack('>I6', record, 2) <= now and record
    end)
  elseif state == 'scheduled' then
    append_between(scheduled, '(' .. now, '+inf', read)
    append_between(blocked_due, '(' .. now, '+inf', read_blocked)
  else
    append_between(leases, '(' .. now, '+inf', read_leased)
  end
end

list(converted, old_ready, old_scheduled, old_running, old_leases, old_blocked, old_blocked_due)
list(valid, ready, scheduled, running, leases, blocked, blocked_due)

local page, size = {}, 0
for i, record in ipairs(records) do
  if i > most or size > 2 ^ 22 then
    return { now, cursor_at(skipped + i - 1), page }
  end
  record = readers[i](record, now)
  if record then
    page[#page + 1] = record
    size = size + #record
  end
end
return { now, false, page }
