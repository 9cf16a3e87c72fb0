-- Shared: the keys of jobs that are still in layout 1. They are stored as keys.lua describes, except that
-- a value of `old_unique` has one more byte after the id: whether the job is live.

-- Returns the id of the job that has a unique key, until when the key is held, and whether the job is live.
local function old_holder(unique_key, now)
  local taken = redis.call('HGET', old_unique, unique_key)
  if taken and #taken == 23 then
    local id, live, held_until = struct.unpack('>c16BI6', taken)
    if live == 1 or held_until > now then
      return id, held_until, live == 1
    end
  end
end

-- Stores a new job. If its ordering key has jobs in layout 1, it is blocked behind them, and moves with them.
local function add_behind_old(job, now)
  local key_number = job.ordering_key ~= '' and redis.call('HGET', old_ordering, job.ordering_key)
  if not key_number then
    return add(job, now)
  end
  local number = redis.call('HINCRBY', old_ordering, '', 1)
  local flags, keys = 1, struct.pack('>I2c0', #job.ordering_key, job.ordering_key)
  if job.unique_key ~= '' then
    flags, keys = 3, keys .. struct.pack('>I2c0', #job.unique_key, job.unique_key)
    -- The key goes along, since a worker of layout 1 may finish the job.
    local held_until = string.sub(redis.call('HGET', unique, job.unique_key), 17, 22)
    redis.call('HSET', old_unique, job.unique_key, job.id .. '\1' .. held_until)
    redis.call('ZREM', old_unique_held, job.unique_key)
    redis.call('HDEL', unique, job.unique_key)
  end
  local member = struct.pack('>I6BI6c16I4B', number, 1, job.due, job.id, 0, flags) .. keys .. job.body
  redis.call('ZADD', old_blocked, key_number, member)
  if job.due > now then
    redis.call('ZADD', old_blocked_due, job.due, member)
  end
end

-- Deletes a blocked job, and frees its unique key.
local function delete_old_blocked(member, job, now)
  redis.call('ZREM', old_blocked, member)
  redis.call('ZREM', old_blocked_due, member)
  if old_holder(job.unique_key, now) == job.id then
    redis.call('HDEL', old_unique, job.unique_key)
  end
end
