-- Finds a job that is waiting or running, and deletes it or makes it due, unless it is running. Without an index of
-- ids, this reads the queue, a bounded part of it per call. A job may be stored twice, so the search goes on after a
-- change. A complete index knows which jobs those are.
--
-- ARGV:
--   1     the id
--   2     the action: 0 reads the job, 1 deletes it, and 2 makes it due; the others are described below
--   3, 4  where to continue: the number of a part, from 1, and its cursor
--   5     1 if an earlier call has changed a copy, or 2 if the client has not tried to build the index yet
--   6     0 if the client may not read a long queue now
--
-- Returns where to continue, or part 0 at the end, and, if the job was found, the time, the end of its lease if it
-- has one, its record, and whether it is blocked. Part -1 means that the index should be built first, and part -2
-- that a long queue has to be read.
--
-- With the action 3, the arguments from the sixth on are ids. As long as the index knows them, these jobs are made
-- due. Then it returns how many of the ids it has dealt with, and how many jobs were not due before.
--
-- With 4 or 5 in place of 2, a waiting job gets normal or high priority, if that is higher than its own. With 6, 7 or 8,
-- it gets high, normal or low priority in any case.
--
-- With 9 in place of 1, the unique key of the deleted job stays taken until its hold is over.
local keeps_hold = ARGV[2] == '9'
local new_priority = ({ ['4'] = 'n', ['5'] = 'h', ['6'] = 'h', ['7'] = 'n', ['8'] = 'l' })[ARGV[2]]
local may_lower = tonumber(ARGV[2]) > 5
local id, deletes, part, cursor = ARGV[1], ARGV[2] == '1' or keeps_hold, tonumber(ARGV[3]), ARGV[4]
local makes_due, has_found = ARGV[2] == '2' or ARGV[2] == '3', ARGV[5] == '1'
local now = clock()
-- With this many jobs, building an index takes longer than a look at the likely places.
local MANY = 1000
local size = 0

-- Searches a sorted set whose members have the id after some other bytes. The last six of those are the due time.
local function members(key, before)
  local escaped = string.gsub(id, '[*?%[\\]', '\\%0')
  local pattern = string.rep('?', before) .. escaped .. '*'
  return function()
    local found
    cursor, found = unpack(redis.call('ZSCAN', key, cursor, 'MATCH', pattern, 'COUNT', 1000))
    for at = 1, #found, 2 do
      if not makes_due or struct.unpack('>I6', found[at], before - 5) > now then
        return key, found[at]
      end
    end
  end
end

local function ready_between(first, last)
  local records = redis.call('LRANGE', ready, first, last)
  for _, record in ipairs(records) do
    size = size + #record
    if string.sub(valid(record, now), 8, 23) == id then
      return ready, record
    end
  end
end

-- Searches the ready list around the first job that is not earlier than this one.
local function ready_around(is_earlier)
  local low, high = 0, redis.call('LLEN', ready)
  while low < high do
    local middle = math.floor((low + high) / 2)
    local record = redis.call('LINDEX', ready, middle)
    if #record >= 23 and is_earlier(record) then
      low = middle + 1
    else
      high = middle
    end
  end
  return ready_between(math.max(0, low - 50), low + 149)
end

-- Searches where jobs became due when this one was created. It is there unless it was delayed or retried, or waited for many
-- others of the same call. Those are in the order of their ids.
local function ready_near()
  local created, count = struct.unpack('>I6I6', id)
  local key, record = ready_around(function(other)
    return struct.unpack('>I6', other, 2) < created
  end)
  if key then
    return key, record
  end
  return ready_around(function(other)
    local time, other_count = struct.unpack('>I6I6', other, 8)
    return time < created or (time == created and other_count < count)
  end)
end

-- Searches the whole ready list from the end, since workers take jobs from the front meanwhile.
local function all_ready()
  local seen = tonumber(cursor)
  cursor = seen + 200 < redis.call('LLEN', ready) and seen + 200 or 0
  return ready_between(-seen - 200, -seen - 1)
end

local is_known

local function take_out(key, member, position)
  if key == ready then
    -- From the nearer end.
    redis.call('LREM', ready, position and position < redis.call('LLEN', ready) / 2 and 1 or -1, member)
    -- A build counts its position from the end of the list.
    local number = not is_known and is_indexed() and tonumber(redis.call('HGET', ids, id))
    if number and number > tonumber(redis.call('HGET', ids, 'built') or 0) then
      redis.call('HINCRBY', ids, 'seen', -1)
    end
  else
    redis.call('ZREM', key, member)
    redis.call('ZREM', blocked_due, member)
    redis.call('HDEL', running, member)
  end
end

-- Changes the route as `Route::with_priority` does. A ready job joins the end of its new priority, and any other keeps its place.
local function set_priority(job, key, member, position)
  local own = priority_of(job.body, 1) or 'n'
  if own == new_priority or not (may_lower or is_above(new_priority, own)) or string.sub(job.body, 1, 2) ~= '{"' then
    return
  end
  local has_route = string.sub(job.body, 1, 10) == '{"route":"'
  job.body = '{"route":"' .. new_priority .. (has_route and string.sub(job.body, 12) or '",' .. string.sub(job.body, 2))
  local score = key ~= ready and redis.call('ZSCORE', key, member)
  take_out(key, member, position)
  if key == blocked then
    local changed = string.sub(member, 1, 6) .. encode(job)
    redis.call('ZADD', blocked, score, changed)
    index_member('b', changed, score)
    if job.due > now then
      redis.call('ZADD', blocked_due, job.due, changed)
    end
  elseif score and tonumber(score) > now then
    schedule(encode(job), score)
  else
    make_ready(job, now)
  end
  if holder(job.unique_key, now) == job.id then
    take_unique(job, (struct.unpack('>I6', redis.call('HGET', unique, job.unique_key), 17)))
  end
end

-- Deletes one copy or makes it due, if that is asked for. Returns the reply, and whether the copy has changed.
local function act(key, member, position)
  local record, expiry = member, false
  if key == leases then
    record = redis.call('HGET', running, member)
    expiry = tonumber(redis.call('ZSCORE', key, member))
  elseif key == blocked then
    record = string.sub(member, 7)
  end
  if not record then
    return
  end
  local delete = deletes and (expiry or 0) <= now
  local run_now = makes_due and not expiry
  if (delete or run_now) and is_newer(record) then
    return refuse_newer()
  end
  if new_priority and not expiry and is_readable(record) then
    set_priority(decode(record), key, member, position)
  end
  record = valid(record, now)
  run_now = run_now and struct.unpack('>I6', record, 2) > now
  if run_now then
    -- Permits the writes on a server that is out of memory; see claim.lua.
    redis.call('ZREM', scheduled, '')
  end
  if run_now and key == blocked then
    -- It keeps its place among the jobs of its key.
    local score = redis.call('ZSCORE', key, member)
    local changed = string.sub(member, 1, 7) .. struct.pack('>I6', now) .. string.sub(member, 14)
    redis.call('ZADD', key, score, changed)
    redis.call('ZREM', key, member)
    redis.call('ZREM', blocked_due, member)
    index_member('b', changed, score)
  elseif run_now and key == scheduled then
    local job = decode(record)
    job.due = now
    store(job, now)
    redis.call('ZREM', scheduled, member)
    notify(now)
  elseif run_now then
    -- It is ready. Its time is a client's estimate.
    record, run_now = struct.pack('>BI6', 1, now) .. string.sub(record, 8), false
  elseif delete then
    take_out(key, member, position)
    unindex(id)
    local job = decode(record)
    if not keeps_hold then
      drop_unique(job, now)
    elseif key == blocked then
      free_unique(job, now)
    end
    -- A blocked job blocks no other.
    if key ~= blocked then
      finish(job, now)
    end
    notify(first_due)
  end
  return { 0, 0, { now, expiry, record, key == blocked } }, delete or run_now
end

if ARGV[2] == '3' then
  local done, changed = 0, 0
  -- A change below keeps the index complete or drops it, so the full check is made once for all jobs.
  local is_complete = use_index()
  while is_complete and is_indexed() and ARGV[done + 6] do
    local key, member
    is_known, key, member = locate_in_index(ARGV[done + 6], true)
    local reply, has_changed
    if member then
      reply, has_changed = act(key, member)
    end
    if not is_known or (reply and reply.err) then
      break
    end
    done, changed = done + 1, changed + (has_changed and 1 or 0)
  end
  return { done, changed }
end

local key, member, position
is_known, key, member, position = locate(id, makes_due)
if is_known then
  return member and act(key, member, position) or { 0, 0, false }
elseif ARGV[5] == '2' then
  local jobs, built, paused = waiting_jobs(), unpack(redis.call('HMGET', ids, 'part', 'paused'))
  if built ~= '0' and not paused and jobs >= FEW and (makes_due or jobs < MANY) then
    return { -1, 0, false }
  end
end
if ARGV[6] == '0' and live_jobs() >= MANY then
  return { -2, 0, false }
end

local parts = makes_due and {
  members(scheduled, 7), members(blocked, 13),
  -- Again, since the job may have been unblocked meanwhile.
  members(scheduled, 7),
} or {
  members(leases, 0), ready_near, members(scheduled, 7), members(blocked, 13), all_ready,
  -- Again, since the job may have started or failed meanwhile.
  members(leases, 0), members(scheduled, 7),
}
-- With one page for each part, a search of a small queue ends with this call.
local pages, found = #parts, false
while pages > 0 and part > 0 and size <= 2 ^ 22 do
  local search, page = parts[part], cursor
  local key, member = search()
  local reply, has_changed
  if member then
    reply, has_changed = act(key, member)
  end
  if has_changed then
    -- The further pages let a deletion in a small queue end with this call.
    found, cursor, pages = reply[3], page, deletes and #parts or pages
  elseif reply then
    return reply
  elseif (found or has_found) and (search == ready_near or search == all_ready) and live_jobs() >= MANY then
    -- Reading a long list would make each deletion slow. A repeated push puts the copies close together.
    part = 0
  else
    pages = pages - 1
    if tonumber(cursor) == 0 then
      part = (part + 1) % (#parts + 1)
    end
  end
end
return { part, cursor, found }
