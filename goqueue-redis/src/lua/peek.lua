-- Lists jobs: first those that no other one blocks, then those blocked by their ordering key. Reads
-- only.
--
-- ARGV: `ready`, `scheduled` or `running`, the maximum number, a text, the size up to which jobs without that text are
-- skipped, the four numbers of the cursor if there is one, and where to continue the search for its job.
-- Returns the time, the cursor of the next page if there is one, the records, the number of skipped jobs, and where to
-- continue the search if the client has to call again. The time of a running job is the end of its lease.
--
-- A listing has parts: the ready list, and ranges of sorted sets. A position alone would skip jobs when earlier ones
-- leave. So a cursor names the next job: its part, its position among the members with its score, a hash of it, and
-- that score. If the job is gone, the page begins with the first member that has this score.
local state, most, text, largest_compared = ARGV[1], tonumber(ARGV[2]), ARGV[3], tonumber(ARGV[4])
local cursor_part, cursor_index, cursor_hash, cursor_score, search_from = unpack(ARGV, 5)
local now = clock()
-- The bytes that one call returns, and that it searches.
local MOST_BYTES = 2 ^ 22
-- The members that one call searches, and how far a job is expected to move back, behind released or unblocked ones.
local MOST_SEARCHED, NEAR = 2000, 200
-- The jobs that one call skips, and the most of them that it reads at once.
local MOST_SKIPPED, LONGEST_READ = 4000, 1000

local parts = {}

local function add(key, read, first, last)
  parts[#parts + 1] = { key = key, read = read, first = first, last = last }
end

local function read_blocked(member)
  return valid(string.sub(member, 7), now)
end

local function read_leased(lease)
  local record = redis.call('HGET', running, lease)
  local expiry = redis.call('ZSCORE', leases, lease)
  return record and struct.pack('>BI6', 1, expiry) .. string.sub(valid(record, now), 8)
end

if state == 'ready' then
  add(ready, valid)
  add(scheduled, valid, '-inf', now)
  add(leases, read_leased, '-inf', now)
  add(blocked, function(member)
    local record = read_blocked(member)
    return struct.unpack('>I6', record, 2) <= now and record
  end, '-inf', '+inf')
elseif state == 'scheduled' then
  add(scheduled, valid, '(' .. now, '+inf')
  add(blocked_due, read_blocked, '(' .. now, '+inf')
else
  add(leases, read_leased, '(' .. now, '+inf')
end

-- The number of the first part in a cursor. The lower ones are unused. During a deploy, a client may get the pages of
-- one listing from two versions, so other numbers would make it skip or repeat jobs.
local FIRST_PART = #parts + 1

-- Returns the first and the last index of a part, without the members below a score.
local function bounds(part, score)
  if not part.first then
    return 0, redis.call('LLEN', part.key) - 1
  end
  local count = redis.call('ZCOUNT', part.key, part.first, part.last)
  if score then
    count = math.min(count, redis.call('ZCOUNT', part.key, score, part.last))
  end
  local beyond = redis.call('ZCOUNT', part.key, '-inf', part.last)
  return beyond - count, beyond - 1
end

local function range(part, first, last)
  return redis.call(part.first and 'ZRANGE' or 'LRANGE', part.key, first, last)
end

local function hash(member)
  return tonumber(string.sub(redis.sha1hex(member), 1, 12), 16)
end

local function cursor_at(number, index, member)
  local part = parts[number]
  local score = part.first and redis.call('ZSCORE', part.key, member) or '0'
  return string.format('%d.%d.%.0f.%s', FIRST_PART + number - 1, index - bounds(part, score), hash(member), score)
end

-- Returns the index of the cursor's job, or `first` if it is gone. Jobs move towards the front, and so does the search.
-- Returns nil and a position if it has to continue.
local function search(part, first, last)
  local expected, wanted = first + cursor_index, tonumber(cursor_hash)
  local there = expected <= last and range(part, expected, expected)[1]
  if there and hash(there) == wanted then
    return expected
  end
  local at = math.min(last, search_from and first + search_from or expected + NEAR)
  local searched, size, largest, step = 0, 0, 1, 1
  while at >= first do
    if searched >= MOST_SEARCHED or size >= MOST_BYTES then
      return nil, at - first
    end
    local from = math.max(first, at - step + 1)
    for i, member in ipairs(range(part, from, at)) do
      if hash(member) == wanted then
        return from + i - 1
      end
      size, largest = size + #member, math.max(largest, #member)
    end
    at, searched, step = from - 1, searched + step, math.min(100, math.ceil(MOST_BYTES / largest))
  end
  return first
end

local page, size, listed, skipped = {}, 0, 0, 0
local start = cursor_part and cursor_part - FIRST_PART + 1
for number = math.max(start or 1, 1), #parts do
  local part = parts[number]
  local first, last = bounds(part, number == start and cursor_score)
  if number == start then
    local index, rest = search(part, first, last)
    if not index then
      return { now, false, page, 0, rest }
    end
    first = index
  end
  while first <= last do
    -- Each read walks the list from its nearer end, so reads get longer while jobs are skipped. The client chooses the
    -- maximum by the size of the jobs, so a first read is never longer than that.
    local count = math.max(most - listed + 1, math.min(skipped, LONGEST_READ, MOST_SKIPPED - skipped + 1))
    for i, member in ipairs(range(part, first, math.min(last, first + count - 1))) do
      if listed == most or skipped == MOST_SKIPPED or size > MOST_BYTES then
        return { now, cursor_at(number, first + i - 1, member), page, skipped, false }
      end
      local record = part.read(member, now)
      if not record then
        listed = listed + 1
      elseif #record <= largest_compared and not string.find(record, text, 1, true) then
        skipped, size = skipped + 1, size + #record
      else
        page[#page + 1] = record
        listed, size = listed + 1, size + #record
      end
    end
    first = first + count
  end
end
return { now, false, page, skipped, false }
