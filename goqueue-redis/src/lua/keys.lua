-- Shared: storing jobs with ordering keys and unique keys, and freeing the keys when jobs end.
--
-- `ordering` maps each ordering key with a live job to a number; its field '' is the last number
-- used. The first job of a key is stored like any other. Later ones are blocked: members of
-- `blocked`, scored by the number of their key, each after a number of its own (6 bytes). Those that
-- are not due yet are also in `blocked_due`, by due time.
--
-- `unique` maps each unique key to the id of its job (16 bytes) and the time until which the key
-- is taken even if the job ends earlier (6 bytes). Keys whose job has ended are in `unique_held`,
-- by that time.

-- When the first job stored by this script is due.
local first_due = math.huge

-- Stores a job that no other one blocks.
local function store(job, now)
  first_due = math.min(first_due, job.due)
  if job.due > now then
    redis.call('ZADD', scheduled, job.due, encode(job))
  else
    redis.call('RPUSH', ready, encode(job))
  end
end

-- Stores a new job, blocked if its ordering key has an earlier one.
local function add(job, now)
  if job.ordering_key == '' then
    return store(job, now)
  end
  local key_number = redis.call('HGET', ordering, job.ordering_key)
  local number = redis.call('HINCRBY', ordering, '', 1)
  if not key_number then
    redis.call('HSET', ordering, job.ordering_key, number)
    return store(job, now)
  end
  local member = struct.pack('>I6', number) .. encode(job)
  redis.call('ZADD', blocked, key_number, member)
  if job.due > now then
    redis.call('ZADD', blocked_due, job.due, member)
  end
end

-- Stores the next job of an ordering key after the first one has ended.
local function unblock_next(ordering_key, now)
  local key_number = redis.call('HGET', ordering, ordering_key)
  if not key_number then
    return
  end
  local member = redis.call('ZRANGEBYSCORE', blocked, key_number, key_number, 'LIMIT', 0, 1)[1]
  if member then
    local job = decode(string.sub(member, 7), now)
    local first = redis.call('LINDEX', ready, 0)
    if job.due <= now and first and #first > 6 and job.due < struct.unpack('>I6', first, 2) then
      -- It goes to the front, so that the jobs of one key do not wait for the whole queue one after the
      -- other.
      redis.call('LPUSH', ready, encode(job))
      first_due = job.due
    else
      store(job, now)
    end
    redis.call('ZREM', blocked, member)
    redis.call('ZREM', blocked_due, member)
  else
    redis.call('HDEL', ordering, ordering_key)
    if redis.call('HLEN', ordering) == 1 then
      redis.call('DEL', ordering)
    end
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
  redis.call('HSET', unique, job.unique_key, job.id .. struct.pack('>I6', held_until))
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
  if job.ordering_key ~= '' then
    unblock_next(job.ordering_key, now)
  end
end
