-- Lists jobs: first those that no other one blocks, then those blocked by their ordering key. Reads
-- only.
--
-- ARGV: `ready`, `scheduled` or `running`, how many jobs to skip, and the maximum number.
-- Returns the time, how many jobs to skip for the next page if there is one, and the records. The time
-- of a running job is the end of its lease.
local state, skip, most = ARGV[1], tonumber(ARGV[2]), tonumber(ARGV[3])
local now = clock()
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
  append(redis.call('ZCOUNT', key, first, last), function(number)
    return redis.call('ZRANGEBYSCORE', key, first, last, 'LIMIT', skip, number)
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
    return { now, ARGV[2] + i - 1, page }
  end
  record = readers[i](record, now)
  if record then
    page[#page + 1] = record
    size = size + #record
  end
end
return { now, false, page }
