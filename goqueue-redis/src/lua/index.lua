-- Builds a bounded part of the index of ids. Any client can continue the build; meanwhile, the other scripts
-- record the jobs that they store or move.
--
-- ARGV: 1 if a build may begin, and 1 if the server may evict keys that have an expiry.
-- Returns 1 if the index is complete, 0 if there is more to do, and nil if the queue gets no index now.
local MOST, BYTES, STEP = 1000, 2 ^ 22, 50
-- An upper bound for an entry, in bytes.
local ENTRY = 150
-- The numbers of jobs that are put at the front are below this.
local FRONT = -1e12

local jobs, info = live_jobs(), redis.pcall('INFO', 'memory')
local limit = type(info) == 'string' and tonumber(string.match(info, 'maxmemory:(%d+)')) or 0
-- A lookup must not use up the memory for new jobs.
local has_memory = limit == 0 or jobs * ENTRY < (limit - string.match(info, 'used_memory:(%d+)')) / 2
if jobs * ENTRY < math.max(limit / 100, 2 ^ 18) then
  -- So little is permitted on a server that is out of memory; see claim.lua.
  redis.call('ZREM', scheduled, '')
  has_memory = true
end

local state = index_state()
if state == 'complete' then
  return 1
elseif not state then
  if ARGV[1] ~= '1' or waiting_jobs() < FEW or not has_memory or redis.call('EXISTS', ids) == 1 then
    return false
  end
  local ordered = redis.call('HGET', ordering, '') or 0
  redis.call('HSET', ids, 'first', string.format('%d', FRONT), 'last', 0, 'ordered', ordered,
    'part', 1, 'cursor', 0, 'seen', 0, 'built', 0)
  -- Waiting workers have to say again what they wait for.
  notify(0)
  redis.call('SET', waiting, 1 .. SEAL)
  next_due, is_sealed = 1, true
  if ARGV[2] ~= '1' then
    renew_index()
  end
end

local part, cursor, seen, built, last = unpack(redis.call('HMGET', ids, 'part', 'cursor', 'seen', 'built', 'last'))
local count, size, has_foreign = 0, 0, false

-- Each part returns whether it has ended. This one begins at the end, since workers take jobs from the front.
local function of_ready()
  local records = redis.call('LRANGE', ready, -(last + seen) - STEP, -(last + seen) - 1)
  for i = #records, 1, -1 do
    local record = records[i]
    has_foreign = has_foreign or not (is_readable(record) or is_newer(record))
    local id = string.sub(record, 8, 23)
    -- A job that was put at the front meanwhile has its number.
    if redis.call('HSETNX', ids, id, string.format('%d', built)) == 0
      and (tonumber(redis.call('HGET', ids, id)) or 0) > FRONT then
      mark_twice(id, 1)
    end
    seen, built, size = seen + 1, built - 1, size + #record
  end
  return #records < STEP
end

-- `at` is where the id begins in a member.
local function of_members(kind, key, at)
  return function()
    local found
    cursor, found = unpack(redis.call('ZSCAN', key, cursor, 'COUNT', STEP))
    for i = 1, #found, 2 do
      local id = string.sub(found[i], at, at + 15)
      local place = redis.call('HGET', ids, id)
      index_member(kind, found[i], found[i + 1])
      if place and place ~= redis.call('HGET', ids, id) then
        mark_twice(id, 1)
      end
      size = size + #found[i]
    end
    return cursor == '0'
  end
end

local parts = { of_ready, of_members('s', scheduled, 8), of_members('b', blocked, 14), of_members('l', leases, 1) }
part = tonumber(part)
-- A write that needs memory comes first, so that a full server refuses the step.
redis.call('HSET', ids, 'part', part)
while part > 0 and count < MOST and size < BYTES do
  if parts[part]() then
    part = (part + 1) % (#parts + 1)
  end
  count = count + STEP
end
local missing, copies = unindexed()
-- The index would lack jobs in two cases. A value that is not a record has its digest as its id, which only a scan computes.
-- And the build may overlook that a job is stored twice if one copy moves meanwhile.
if has_foreign or (part == 0 and missing ~= 0 and missing ~= copies) then
  drop_index()
  return false
end
redis.call('HSET', ids, 'part', part, 'cursor', cursor, 'seen', string.format('%d', seen), 'built', built)
return part == 0 and 1 or 0
