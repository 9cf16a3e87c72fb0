-- Moves a bounded part of a queue from layout 1 to the present one. A leased job moves as if its lease had
-- expired, since no other script would ever see it again.
--
-- The keys of layout 1 begin with `old_`. They are stored as keys.lua describes, except that a value of
-- `old_unique` has one more byte after the id: whether the job is live.
--
-- `moving` lists the ordering keys whose first job has moved. Such a key stays in `old_ordering` until its
-- blocked jobs have followed.
--
-- ARGV: the maximum number of items.
-- Returns whether there may be more to move.
local MOST, BYTES = tonumber(ARGV[1]), 2 ^ 19
local now = clock()
-- Permits the writes on a server that is out of memory; see claim.lua.
redis.call('ZREM', old_leases, '')
-- A key of another type stops the script here, and not between two writes.
for command, keys in pairs({
  LLEN = { ready, moving, old_ready },
  HLEN = { ordering, unique, dead, old_running, old_ordering, old_unique, old_dead },
  ZCARD = {
    scheduled, blocked, blocked_due, unique_held, dead_ids, dead_times, old_scheduled, old_blocked,
    old_blocked_due, old_unique_held, old_dead_ids, old_dead_times,
  },
}) do
  for _, key in ipairs(keys) do
    redis.call(command, key)
  end
end

local count, size = 0, 0

local function has_room()
  return count < MOST and size < BYTES
end

-- Calls `step` while there is room. It returns the item that it has handled, or nothing at the end.
local function each(step)
  while has_room() do
    local item = step()
    if not item then
      return
    end
    count, size = count + 1, size + #item
  end
end

-- Moves the members of a sorted set.
local function each_member(key, move)
  each(function()
    local member, score = unpack(redis.call('ZRANGE', key, 0, 0, 'WITHSCORES'))
    if member then
      local record = move(member, score)
      redis.call('ZREM', key, member)
      return record or member
    end
  end)
end

-- Returns the id of the job that has a unique key, and until when the key is held.
local function old_holder(unique_key)
  local taken = redis.call('HGET', old_unique, unique_key)
  if taken and #taken == 23 then
    local id, live, held_until = struct.unpack('>c16BI6', taken)
    if live == 1 or held_until > now then
      return id, held_until
    end
  end
end

local function move_job(job)
  if job.unique_key ~= '' then
    local id, held_until = old_holder(job.unique_key)
    if id == job.id then
      -- If a live job has the key in each layout, both run: both were reported as stored.
      local held_here = redis.call('ZSCORE', unique_held, job.unique_key)
      if held_here or not holder(job.unique_key, now) then
        take_unique(job, math.max(held_until, held_here or 0))
      end
      redis.call('HDEL', old_unique, job.unique_key)
    end
  end
  add(job, now)
end

local function move_unblocked(job)
  move_job(job)
  if job.ordering_key ~= '' then
    redis.call('RPUSH', moving, job.ordering_key)
  end
end

local function move_blocked()
  local key = redis.call('LINDEX', moving, 0)
  if not key then
    return
  end
  local number = redis.call('HGET', old_ordering, key)
  local member = number and redis.call('ZRANGEBYSCORE', old_blocked, number, number, 'LIMIT', 0, 1)[1]
  if member then
    move_job(decode_old(string.sub(member, 7), now))
    redis.call('ZREM', old_blocked, member)
    redis.call('ZREM', old_blocked_due, member)
    return member
  end
  redis.call('HDEL', old_ordering, key)
  if redis.call('HLEN', old_ordering) == 1 then
    redis.call('DEL', old_ordering)
  end
  return redis.call('LPOP', moving)
end

-- Returns how many jobs at the end of the ready list were created after a time, within the bounds of a call.
local function created_after(time)
  local number, bytes = 0, 0
  while number < MOST and bytes < BYTES do
    local record = redis.call('LINDEX', ready, -number - 1)
    if not record or #record < 13 or struct.unpack('>I6', record, 8) <= time then
      break
    end
    number, bytes = number + 1, bytes + #record
  end
  return number
end

local function move_ready()
  local jobs, newest = {}, 0
  each(function()
    local record = redis.call('LINDEX', old_ready, #jobs)
    if record then
      local job = decode_old(record, now)
      -- Its producer has only estimated the time.
      job.due = math.min(job.due, now)
      jobs[#jobs + 1], newest = job, math.max(newest, (struct.unpack('>I6', job.id)))
    end
    return record
  end)
  if #jobs == 0 then
    return
  end
  -- The list is rotated meanwhile, so that later jobs stay at its end.
  local later = created_after(newest)
  if later > 0 and is_indexed() then
    drop_index()
  end
  for _ = 1, later do
    redis.call('LMOVE', ready, ready, 'RIGHT', 'LEFT')
  end
  for _, job in ipairs(jobs) do
    move_unblocked(job)
  end
  redis.call('LTRIM', old_ready, #jobs, -1)
  for _ = 1, later do
    redis.call('LMOVE', ready, ready, 'LEFT', 'RIGHT')
  end
end

each(move_blocked)
each_member(old_leases, function(lease)
  local record = redis.call('HGET', old_running, lease)
  if record then
    local job = decode_old(record, now)
    job.due, job.attempts, job.lost = math.min(job.due, now), job.attempts + 1, 1
    move_unblocked(job)
    redis.call('HDEL', old_running, lease)
  end
  return record
end)
move_ready()
each_member(old_scheduled, function(record)
  move_unblocked(decode_old(record, now))
end)
each(move_blocked)
each_member(old_unique_held, function(key)
  local id, held_until = old_holder(key)
  if id and not holder(key, now) then
    take_unique({ id = id, unique_key = key }, held_until)
    redis.call('ZADD', unique_held, held_until, key)
  end
  redis.call('HDEL', old_unique, key)
end)
each_member(old_dead_times, function(id, stored_at)
  local record = redis.call('HGET', old_dead, id)
  if record and redis.call('HEXISTS', dead, id) == 0 then
    add_dead(decode_old_dead(id, record, now), stored_at)
  end
  redis.call('HDEL', old_dead, id)
  redis.call('ZREM', old_dead_ids, id)
  return record
end)
notify(first_due)
return not has_room()
