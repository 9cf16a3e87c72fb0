-- Part of every script: keeps the index of ids up to date, if the queue has one. Lookups build it (index.lua)
-- and read it (locate.lua).
--
-- `ids` maps the id of each live job to its place:
--   a number                           in `ready`, along which the numbers rise
--   's' or 'b', a score, and a prefix  the member of `scheduled` or `blocked` that begins with the prefix
--   'l' and a lease                    running
-- Its fields `first` and `last` are the numbers last used at the ends of `ready`, and `ordered` is a copy of
-- the counter in `ordering`. `part`, `cursor`, `seen` and `built` are the progress of the build.
--
-- A repeated push stores a job twice, and its id has only one place. Such an id followed by `+` is a field too, and lookups
-- search for its jobs. `marks` counts these fields, and `copies` the jobs that have no entry for this reason.
--
-- The index only counts while `waiting` has its seal and `ordered` equals the counter. So it is dropped after a
-- change that did not update it, which stored data may have.

local function is_indexed()
  return ids and has_seal()
end

-- Deletes the index. Whatever has spoiled it may spoil the next one too, so none is built for a minute.
local function drop_index()
  redis.call('UNLINK', ids)
  redis.call('HSET', ids, 'paused', 1)
  redis.call('EXPIRE', ids, 60)
  if has_seal() then
    is_sealed = false
    notify(0)
  end
end

local function mark_twice(id, copies)
  redis.call('HINCRBY', ids, 'marks', redis.call('HSET', ids, id .. '+', 1))
  redis.call('HINCRBY', ids, 'copies', copies)
end

-- Precedes the storing of a new job.
local function check_new(id)
  if is_indexed() and redis.call('HEXISTS', ids, id) == 1 then
    mark_twice(id, 1)
  end
end

-- Adds jobs to the end of `ready`. Returns how many of their ids the index had.
local function push_back(records)
  redis.call('RPUSH', ready, unpack(records))
  if not is_indexed() then
    return 0
  end
  local before, fields = redis.call('HINCRBY', ids, 'last', #records) - #records, {}
  for i, record in ipairs(records) do
    fields[i * 2 - 1], fields[i * 2] = string.sub(record, 8, 23), string.format('%d', before + i)
  end
  return #records - redis.call('HSET', ids, unpack(fields))
end

local function push_front(record)
  redis.call('LPUSH', ready, record)
  if is_indexed() then
    redis.call('HSET', ids, string.sub(record, 8, 23), string.format('%d', redis.call('HINCRBY', ids, 'first', -1)))
  end
end

-- Records a member of `scheduled` ('s'), `blocked` ('b') or `leases` ('l').
local function index_member(kind, member, score)
  if not is_indexed() then
    return
  elseif kind == 'l' then
    redis.call('HSET', ids, string.sub(member, 1, 16), kind .. member)
  else
    local before = kind == 's' and 7 or 13
    local place = kind .. struct.pack('>d', tonumber(score)) .. string.sub(member, 1, before)
    redis.call('HSET', ids, string.sub(member, before + 1, before + 16), place)
  end
end

local function schedule(record, due)
  redis.call('ZADD', scheduled, due, record)
  index_member('s', record, due)
end

-- Removes a job from the index, by its id or its lease.
local function unindex(id)
  if is_indexed() then
    redis.call('HDEL', ids, string.sub(id, 1, 16))
  end
end
