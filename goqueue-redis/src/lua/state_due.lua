-- Returns the records whose time to wake has come, and postpones it, so that no other caller gets them.
--
-- ARGV: for each key, for how many milliseconds.
-- Returns the time, the milliseconds until the next record wakes if there is one, and for each key its record or nil.
local NEVER = 2 ^ 48 - 1
local now = clock()
local next_wake, due = NEVER, {}
for i, key in ipairs(KEYS) do
  local wakes = redis.call('GETRANGE', key, 8, 14)
  local wakes_at = #wakes < 7 and NEVER or struct.unpack('>I6', wakes)
  due[i] = wakes_at <= now and redis.call('GET', key)
  if due[i] then
    wakes_at = now + ARGV[i]
    redis.call('SETRANGE', key, 8, struct.pack('>I6', wakes_at))
  end
  next_wake = math.min(next_wake, wakes_at)
end
return { now, next_wake < NEVER and next_wake - now, due }
