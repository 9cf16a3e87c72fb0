-- Changes records, each one if its condition is met.
--
-- ARGV: `hide` if the server must not know of expiries. Then for each key the version that the record must have (`*` for
-- any, nothing if there must be no record), the new record (nothing to delete it), and the milliseconds until it wakes and
-- until it expires (nothing for never).
-- A further key and a further argument name a list, and an id to add to it.
-- Returns for each key whether the record is now as written.
local hides = ARGV[1] == 'hide'

local function write(key, expected, record, wakes, expires)
  local header = redis.call('GETRANGE', key, 0, 14)
  local version = live_times_of(header) and string.sub(header, 1, 8) or ''
  if version == string.sub(record, 1, 8) then
    -- A write whose reply was lost is repeated.
    return true
  elseif expected ~= '*' and expected ~= version then
    return false
  elseif record == '' then
    return redis.call('DEL', key) == 1
  end
  -- Permits the next writes on a server that is out of memory; see full.rs.
  redis.call('PERSIST', key)
  -- The header has room for one time.
  local is_hidden = expires and hides and wakes == ''
  if expires and not is_hidden then
    redis.call('SET', key, record, 'PX', expires == '0' and 1 or expires)
  else
    redis.call('SET', key, record)
  end
  if is_hidden then
    hide_expiry(key, expires)
  elseif wakes ~= '' then
    wake_in(key, wakes)
  end
  return true
end

-- Stores a new record that only expires, such as an outcome, with one command. A full server may refuse it.
local function create(key, expected, record, wakes, expires)
  local reply = not hides and expected == '' and record ~= '' and wakes == '' and expires
    and redis.pcall('SET', key, record, 'NX', 'PX', expires)
  return reply and not reply.err
end

local count = math.floor((#ARGV - 1) / 4)
if KEYS[count + 1] then
  -- As in state_list.lua, for a server that is out of memory.
  redis.call('ZREM', KEYS[count + 1], '')
  redis.call('ZADD', KEYS[count + 1], 0, ARGV[#ARGV])
end

local outcomes = {}
for i = 1, count do
  local key = KEYS[i]
  local expected, record, wakes, expires = unpack(ARGV, i * 4 - 2, i * 4 + 1)
  expires = expires ~= '' and tonumber(expires) < LASTING and expires
  outcomes[i] = create(key, expected, record, wakes, expires) or write(key, expected, record, wakes, expires)
end
return outcomes
