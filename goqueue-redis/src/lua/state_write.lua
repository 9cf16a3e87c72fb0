-- Changes records, each one if its condition is met. state.rs describes their format.
--
-- ARGV: for each key the version that the record must have (`*` for any, nothing if there must be no record), the new
-- record (nothing to delete it), and the milliseconds until it wakes and until it expires (nothing for never).
-- Returns for each key whether the record is now as written.
local now = clock()

local function write(key, expected, record, wakes, expires)
  -- A value that is too short for a record counts as none.
  local header = redis.call('GETRANGE', key, 0, 14)
  local version = #header == 15 and string.sub(header, 1, 8) or ''
  if version == string.sub(record, 1, 8) then
    -- A write whose reply was lost is repeated.
    return true
  elseif expected ~= '*' and expected ~= version then
    return false
  elseif record == '' then
    return redis.call('DEL', key) == 1
  end
  -- As in claim.lua: workers store the outcomes of tracked jobs before they acknowledge them.
  redis.call('DEL', key)
  redis.call('SET', key, record)
  if wakes ~= '' then
    redis.call('SETRANGE', key, 8, struct.pack('>I6', now + wakes))
  end
  if expires ~= '' then
    redis.call('PEXPIRE', key, expires)
  end
  return true
end

-- Stores a new record that only expires, such as an outcome, with one command. A full server may refuse it.
local function create(key, expected, record, wakes, expires)
  local reply = expected == '' and record ~= '' and wakes == '' and expires ~= ''
    and redis.pcall('SET', key, record, 'NX', 'PX', expires)
  return reply and not reply.err
end

local outcomes = {}
for i, key in ipairs(KEYS) do
  local expected, record, wakes, expires = unpack(ARGV, i * 4 - 3, i * 4)
  outcomes[i] = create(key, expected, record, wakes, expires) or write(key, expected, record, wakes, expires)
end
return outcomes
