-- Reads records with their times. state.rs describes their format.
--
-- Returns for each key its record or nil, and the milliseconds until it expires and until it wakes (nil for never).
local NEVER = 2 ^ 48 - 1
local now = clock()
local found = {}
for i, key in ipairs(KEYS) do
  local record = redis.pcall('GET', key)
  if type(record) == 'string' and #record >= 15 then
    local expires_in, wakes_at = redis.call('PTTL', key), struct.unpack('>I6', record, 9)
    found[i] = { record, expires_in >= 0 and expires_in, wakes_at < NEVER and math.max(0, wakes_at - now) }
  else
    found[i] = { false, false, false }
  end
end
return found
