-- Builds a bounded part of the index of ids. Any client can continue the build; meanwhile, the other scripts
-- record the jobs that they store or move.
--
-- Returns 1 if the index is complete, 0 if there is more to do, and nil if the queue gets no index now.
local MOST, BYTES, STEP = 1000, 2 ^ 22, 50
-- An upper bound for an entry, in bytes.
local ENTRY = 150

-- A lookup must not use up the memory for new jobs.
local function has_memory(jobs)
  local info = redis.pcall('INFO', 'memory')
  local limit = type(info) == 'string' and tonumber(string.match(info, 'maxmemory:(%d+)')) or 0
  return limit == 0 or string.match(info, 'used_memory:(%d+)') + jobs * ENTRY < limit * 0.8
end

local state = index_state()
if state == 'complete' then
  return 1
elseif not state then
  local jobs = live_jobs()
  if jobs < MANY or redis.call('EXISTS', ids, old_ready, old_scheduled, old_leases, old_blocked) > 0
    or not has_memory(jobs) then
    return false
  end
  local ordered = redis.call('HGET', ordering, '') or 0
  redis.call('HSET', ids, 'first', '-1000000000000', 'last', 0, 'ordered', ordered,
    'part', 1, 'cursor', 0, 'seen', 0, 'built', 0)
  -- Waiting workers have to say again what they wait for.
  notify(0)
  redis.call('SET', waiting, 1 .. SEAL)
  next_due, is_sealed = 1, true
  keep_index()
end

local part, cursor, seen, built, last = unpack(redis.call('HMGET', ids, 'part', 'cursor', 'seen', 'built', 'last'))
local count, size, has_foreign = 0, 0, false

-- Each part returns whether it has ended. This one begins at the end, since workers take jobs from the front.
local function of_ready()
  local records = redis.call('LRANGE', ready, -(last + seen) - STEP, -(last + seen) - 1)
  for i = #records, 1, -1 do
    local record = records[i]
    has_foreign = has_foreign or not (is_readable(record) or is_newer(record))
    redis.call('HSETNX', ids, string.sub(record, 8, 23), string.format('%d', built))
    seen, built, size = seen + 1, built - 1, size + #record
  end
  return #records < STEP
end

local function of_members(kind, key)
  return function()
    local found
    cursor, found = unpack(redis.call('ZSCAN', key, cursor, 'COUNT', STEP))
    for i = 1, #found, 2 do
      index_member(kind, found[i], found[i + 1])
      size = size + #found[i]
    end
    return cursor == '0'
  end
end

local parts = { of_ready, of_members('s', scheduled), of_members('b', blocked), of_members('l', leases) }
part = tonumber(part)
-- A write that needs memory comes first, so that a full server refuses the step.
redis.call('HSET', ids, 'part', part)
while part > 0 and count < MOST and size < BYTES do
  if parts[part]() then
    part = (part + 1) % (#parts + 1)
  end
  count = count + STEP
end
-- The id of a value that is no record is its digest, which only a scan computes.
if has_foreign then
  drop_index()
  return false
end
redis.call('HSET', ids, 'part', part, 'cursor', cursor, 'seen', string.format('%d', seen), 'built', built)
return 0
