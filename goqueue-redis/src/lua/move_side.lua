-- Part of move.lua: what it does in one of its two queues.

-- Without an index of ids, a queue of up to this many jobs is read as a whole.
local MOST_READ = 2000

-- Returns a function that finds a job as `locate` does, or nil if the queue is too large for that.
local function finder()
  if index_state() == 'complete' then
    return function(id)
      return select(2, locate(id))
    end
  elseif waiting_jobs() > MOST_READ then
    return
  end
  local places = {}
  local function note(key, members, before)
    for at, member in ipairs(members) do
      local id = string.sub(member, before + 1, before + 16)
      -- A job that is stored twice stays.
      places[id] = places[id] and {} or { key, member, at - 1 }
    end
  end
  note(ready, redis.call('LRANGE', ready, 0, -1), 7)
  note(scheduled, redis.call('ZRANGE', scheduled, 0, -1), 7)
  note(blocked, redis.call('ZRANGE', blocked, 0, -1), 13)
  note(leases, redis.call('ZRANGE', leases, 0, -1), 0)
  return function(id)
    return unpack(places[id] or {})
  end
end

-- Returns a waiting job with its place, or nil.
local function waiting_job(now, key, member, position)
  local record = member and key ~= leases and (key == blocked and string.sub(member, 7) or member)
  if not (record and is_readable(record)) then
    return
  end
  local found = { job = decode(record, now), key = key, member = member, position = position }
  found.number = key == blocked and struct.unpack('>I6', member) or 0
  found.due = math.max(now, key == ready and 0 or found.job.due)
  if found.job.unique_key ~= '' and holder(found.job.unique_key, now) == found.job.id then
    found.held_until = struct.unpack('>I6', redis.call('HGET', unique, found.job.unique_key), 17)
  end
  return found
end

-- Returns how many jobs have an ordering key.
local function jobs_with(ordering_key)
  local number = redis.call('HGET', ordering, ordering_key)
  return number and 1 + redis.call('ZCOUNT', blocked, number, number)
end

local function take_all(all, now)
  if index_state() == 'building' then
    -- The build counts its position in `ready`.
    drop_index()
  end
  -- A list has no command that deletes by index, so jobs are replaced with a mark, and deleted together.
  local marked, last = 0, 0
  for _, found in ipairs(all) do
    if found.key == ready then
      redis.call('LSET', ready, found.position, 'moved')
      marked, last = marked + 1, found.position
    else
      redis.call('ZREM', found.key, found.member)
      redis.call('ZREM', blocked_due, found.member)
    end
    unindex(found.job.id)
    drop_unique(found.job, now)
  end
  if marked > 0 then
    -- From the nearer end.
    redis.call('LREM', ready, last < redis.call('LLEN', ready) / 2 and marked or -marked, 'moved')
  end
  -- Last, since this changes the positions. A blocked job blocks no other.
  for _, found in ipairs(all) do
    if found.key ~= blocked then
      finish(found.job, now)
    end
  end
  notify(first_due)
end

local function add_all(all, now)
  for _, found in ipairs(all) do
    local job = decode(encode(found.job), now)
    job.body, job.due = found.body, found.due
    -- A place in a group does not move.
    job.ordering_key = string.byte(job.ordering_key) == 1 and '' or job.ordering_key
    if found.held_until then
      take_unique(job, found.held_until)
    end
    check_new(job.id)
    add(job, now)
  end
  notify(first_due)
end

return {
  clock = clock, finder = finder, waiting_job = waiting_job, jobs_with = jobs_with, holder = holder, take_all = take_all,
  add_all = add_all,
}
