-- Shared: storing jobs with ordering keys and unique keys, and freeing the keys when jobs end.
--
-- `ordering` maps each ordering key with a live job to a number; its field '' is the last number
-- used. The first job of a key is stored like any other. Later ones are blocked: members of
-- `blocked`, scored by the number of their key, each after a number of its own (6 bytes). Those that
-- are not due yet are also in `blocked_due`, by due time.
--
-- A group is an ordering key with several places: the byte 1 and the id of the group. A job only has it
-- while it has a place or is blocked. The key and '#' is a field of `ordering` that counts the places.
--
-- `unique` maps each unique key to the id of its job (16 bytes) and the time until which the key
-- is taken even if the job ends earlier (6 bytes). 'h' or 'l' follows if the job has that priority.
-- Keys whose job has ended are in `unique_held`, by that time.

-- When the first job stored by this script is due.
local first_due = math.huge
-- 1 if `blocked_due` may have members, 0 if it has none, nil until that is known.
local has_blocked_due
-- Whether `store` puts a job that is due before the ready jobs.
local stores_in_front = false

-- Stores a job that no other one blocks.
local function store(job, now)
  first_due = math.min(first_due, job.due)
  if job.due > now then
    schedule(encode(job), job.due)
  else
    make_ready(job, now, stores_in_front)
  end
end

local function next_number()
  local number = redis.call('HINCRBY', ordering, '', 1)
  if is_indexed() then
    if number == 1 then
      redis.call('HSET', ids, 'ordered', 1)
    elseif redis.call('HINCRBY', ids, 'ordered', 1) ~= number then
      drop_index()
    end
  end
  return number
end

local function block(job, key_number, now)
  local member = struct.pack('>I6', next_number()) .. encode(job)
  redis.call('ZADD', blocked, key_number, member)
  index_member('b', member, key_number)
  if job.due > now then
    redis.call('ZADD', blocked_due, job.due, member)
    has_blocked_due = 1
  end
end

local function first_blocked(key_number)
  -- As text, since Redis converts numbers slowly.
  return redis.call('ZRANGEBYSCORE', blocked, key_number, key_number, 'LIMIT', '0', '1')[1]
end

local function forget_key(...)
  redis.call('HDEL', ordering, ...)
  if redis.call('HLEN', ordering) == 1 then
    redis.call('DEL', ordering)
  end
end

-- Blocks a due job if its group has no place for it. Otherwise returns true, and the caller stores it.
local function join_group(job, now)
  local concurrency, key = group_of(job)
  if not key then
    return true
  end
  job.ordering_key = key
  local key_number, places = unpack(redis.call('HMGET', ordering, key, key .. '#'))
  if not key_number then
    redis.call('HSET', ordering, key, next_number(), key .. '#', 1)
  elseif tonumber(places or 1) < concurrency and not first_blocked(key_number) then
    redis.call('HSET', ordering, key .. '#', (places or 1) + 1)
  else
    return block(job, key_number, now)
  end
  return true
end

-- Frees the place of a job, if it has one. Blocked jobs get the free places, and join the end of the queue.
local function leave_group(job, now)
  local key = job.ordering_key
  if string.byte(key) ~= 1 then
    return
  end
  job.ordering_key = ''
  local key_number, before = unpack(redis.call('HMGET', ordering, key, key .. '#'))
  local places, member = (before or 1) - 1, key_number and first_blocked(key_number)
  while member do
    local record = string.sub(member, 7)
    -- Most jobs have normal priority, no unique key and no error, and are moved without decoding them.
    local plain_limit = plain_concurrency(record, key)
    local next_job = not plain_limit and decode(record, now)
    local concurrency = math.max(1, plain_limit or group_of(next_job) or 1)
    if places < concurrency then
      if plain_limit then
        push_back({ record })
      else
        make_ready(next_job, now)
      end
      redis.call('ZREM', blocked, member)
      places, first_due = places + 1, now
    end
    member = places < concurrency and first_blocked(key_number)
  end
  if places == 0 then
    forget_key(key, key .. '#')
  elseif places ~= tonumber(before) then
    redis.call('HSET', ordering, key .. '#', places)
  end
end

-- Stores a new job, blocked if its ordering key has an earlier one, or its group no place.
local function add(job, now)
  if job.ordering_key ~= '' then
    local key_number = redis.call('HGET', ordering, job.ordering_key)
    if key_number then
      return block(job, key_number, now)
    end
    redis.call('HSET', ordering, job.ordering_key, next_number())
  elseif job.due <= now and not join_group(job, now) then
    return
  end
  store(job, now)
end

-- The record that `belongs_in_front` compares with. It is read once per call.
local other

-- Returns whether the place of a job in `ready` is in the front half and among the first 500. Comparing it with the
-- first job is not enough: that may be the next job of another key.
local function belongs_in_front(job)
  other = other or redis.call('LINDEX', ready, math.min(500, math.floor(redis.call('LLEN', ready) / 2)))
  if not other or #other < 23 then
    return false
  end
  local due = struct.unpack('>I6', other, 2)
  if job.due ~= due then
    return job.due < due
  end
  -- Within a millisecond, the ids have the order.
  local at = 1
  while at < 16 and string.byte(job.id, at) == string.byte(other, 7 + at) do
    at = at + 1
  end
  return string.byte(job.id, at) < string.byte(other, 7 + at)
end

-- Stores the next job of an ordering key after the first one has ended.
local function unblock_next(ordering_key, now)
  local key_number = redis.call('HGET', ordering, ordering_key)
  if not key_number then
    return
  end
  local member = first_blocked(key_number)
  if member then
    local job = decode(string.sub(member, 7), now)
    if job.due <= now and (offset_of(job.body, 1) or belongs_in_front(job)) then
      -- It goes to the front, so that the jobs of one key do not wait for the whole queue one after the
      -- other.
      make_ready(job, now, true)
      first_due = job.due
    else
      store(job, now)
    end
    redis.call('ZREM', blocked, member)
    has_blocked_due = has_blocked_due or redis.call('EXISTS', blocked_due)
    if has_blocked_due == 1 then
      redis.call('ZREM', blocked_due, member)
    end
  else
    forget_key(ordering_key)
  end
end

-- Returns the id of the job that has a unique key, or nil.
local function holder(unique_key, now)
  local taken = redis.call('HGET', unique, unique_key)
  local held_until = taken and redis.call('ZSCORE', unique_held, unique_key)
  if taken and #taken >= 22 and (not held_until or tonumber(held_until) > now) then
    return string.sub(taken, 1, 16)
  end
end

local function take_unique(job, held_until)
  local priority = priority_of(job.body or '', 1) or ''
  redis.call('HSET', unique, job.unique_key, job.id .. struct.pack('>I6', held_until) .. priority)
  redis.call('ZREM', unique_held, job.unique_key)
end

-- Frees the unique key of a job that has ended, or keeps it until its time.
local function free_unique(job, now)
  local taken = redis.call('HGET', unique, job.unique_key)
  if taken and #taken >= 22 and string.sub(taken, 1, 16) == job.id then
    local held_until = struct.unpack('>I6', taken, 17)
    if held_until > now then
      redis.call('ZADD', unique_held, held_until, job.unique_key)
    else
      redis.call('HDEL', unique, job.unique_key)
    end
  end
end

-- Frees the unique key of a job that is deleted, also if it would be taken for longer.
local function drop_unique(job, now)
  if job.unique_key ~= '' and holder(job.unique_key, now) == job.id then
    redis.call('HDEL', unique, job.unique_key)
    redis.call('ZREM', unique_held, job.unique_key)
  end
end

-- Frees the keys of a job that has ended.
local function finish(job, now)
  if job.unique_key ~= '' then
    free_unique(job, now)
  end
  leave_group(job, now)
  if job.ordering_key ~= '' then
    unblock_next(job.ordering_key, now)
  end
end
