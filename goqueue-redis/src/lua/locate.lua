-- Shared: reading the index of ids, which ids.lua describes.

-- The number of fields that are no ids.
local OTHER_FIELDS = 7
-- An index expires this many seconds after the last lookup. It has no expiry on a server that evicts keys with one.
local LIFETIME = 86400
-- Queues with fewer waiting jobs get no index.
local FEW = 20

local function waiting_jobs()
  return redis.call('LLEN', ready) + redis.call('ZCARD', scheduled) + redis.call('ZCARD', blocked)
end

local function live_jobs()
  return waiting_jobs() + redis.call('ZCARD', leases)
end

-- Returns how many jobs have no entry, and how many of them are known to be copies.
local function unindexed()
  local marks, copies = unpack(redis.call('HMGET', ids, 'marks', 'copies'))
  return live_jobs() - redis.call('HLEN', ids) + OTHER_FIELDS + (marks and marks + 2 or 0), tonumber(copies or 0)
end

-- Returns 'complete' or 'building', or nothing if there is no index. Drops one that has missed a change.
local function index_state()
  local part, ordered = unpack(redis.call('HMGET', ids, 'part', 'ordered'))
  if not part and not has_seal() then
    return
  end
  if part and has_seal() and (redis.call('HGET', ordering, '') or ordered) == ordered then
    if part ~= '0' then
      return 'building'
    end
    local jobs, copies = unindexed()
    if jobs >= 0 and jobs <= copies then
      if jobs < copies then
        redis.pcall('HSET', ids, 'copies', jobs)
      end
      return 'complete'
    end
  end
  drop_index()
end

local function renew_index()
  redis.pcall('EXPIRE', waiting, LIFETIME)
  redis.pcall('EXPIRE', ids, LIFETIME + 1)
end

-- Returns the record with a number, and its position. The numbers have gaps where jobs were cancelled, so each
-- record that is read only limits the distance. Without gaps, this reads the last record and then the right one.
local function ready_with(number)
  local low, high = 0, redis.call('LLEN', ready) - 1
  local at, is_first = high, true
  while low <= high do
    local record = redis.call('LINDEX', ready, at)
    local found = tonumber(redis.call('HGET', ids, string.sub(record, 8, 23)))
    if not found or found == number then
      return found and record, at
    elseif found < number then
      low, high = at + 1, math.min(high, at + number - found)
    else
      low, high = math.max(low, at + number - found), at - 1
    end
    at, is_first = is_first and low or math.floor((low + high) / 2), false
  end
end

-- Returns the member of a sorted set with a score and a prefix. Members with one score are sorted by their bytes.
local function member_with(key, score, prefix)
  local high = redis.call('ZCOUNT', key, '-inf', score) - 1
  local low = high + 1 - redis.call('ZCOUNT', key, score, score)
  while low <= high do
    local middle = math.floor((low + high) / 2)
    local member, at = redis.call('ZRANGE', key, middle, middle)[1], 1
    -- Not `<`, which depends on the server's locale.
    while at <= #prefix and string.byte(member, at) == string.byte(prefix, at) do
      at = at + 1
    end
    if at > #prefix then
      return member
    elseif (string.byte(member, at) or -1) < string.byte(prefix, at) then
      low = middle + 1
    else
      high = middle - 1
    end
  end
end

-- Returns whether the index is complete, and then keeps it from expiring. This takes a dozen commands.
local function use_index()
  if index_state() ~= 'complete' then
    return false
  end
  local left = redis.call('TTL', ids)
  if left >= 0 and left < LIFETIME - 600 then
    renew_index()
  end
  return true
end

-- Returns whether a complete index has the answer, and if there is such a job, its key, its member, and its position in
-- `ready`. With `skips_ready`, a job in that list counts as missing.
local function locate_in_index(id, skips_ready)
  local place, is_twice, copies = unpack(redis.call('HMGET', ids, id, id .. '+', 'copies'))
  local has_copies = tonumber(copies or 0) > 0
  if is_twice and has_copies then
    return false
  elseif not place or (skips_ready and tonumber(place)) then
    return true
  end
  local key = ({ s = scheduled, b = blocked, l = leases })[string.sub(place, 1, 1)] or ready
  local member, position
  if key == ready then
    member, position = ready_with(tonumber(place))
  elseif key == leases then
    member = redis.call('ZSCORE', leases, string.sub(place, 2)) and string.sub(place, 2)
  else
    member = member_with(key, struct.unpack('>d', place, 2), string.sub(place, 10) .. id)
  end
  if member then
    return true, key, member, position
  end
  -- Copies mislead the search by numbers. Otherwise the index has missed a move of the job.
  if not (has_copies and key == ready) then
    drop_index()
  end
  return false
end

-- Like `locate_in_index`, for an index in any state.
local function locate(id, skips_ready)
  if not use_index() then
    return false
  end
  return locate_in_index(id, skips_ready)
end
