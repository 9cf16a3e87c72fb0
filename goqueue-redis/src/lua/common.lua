-- Part of every script. The keys that a script uses are local variables with the names of the keys,
-- as listed in scripts.rs.

-- Returns the server's time in milliseconds, rounded down. Durations therefore end a millisecond
-- later than their sum, so that nothing is early.
local function clock()
  local time = redis.call('TIME')
  return time[1] * 1000 + math.floor(time[2] / 1000)
end

-- Ends the value of `waiting` while the queue has an index of ids; see ids.lua.
local SEAL = 'e100'
local next_due, is_sealed

-- Returns whether `waiting` ends with the seal. Reads it once per call.
local function has_seal()
  if is_sealed == nil then
    local value = redis.pcall('GET', waiting)
    is_sealed = type(value) == 'string' and string.sub(value, -#SEAL) == SEAL
    next_due = value and (tonumber(is_sealed and string.sub(value, 1, -#SEAL - 1) or value) or math.huge)
  end
  return is_sealed
end

-- Wakes waiting workers for a job that is due before the next one they know of. `waiting` holds that
-- time while a worker waits. It is also the name of the channel.
local function notify(due)
  local keeps_seal = has_seal()
  if next_due and due < next_due then
    if keeps_seal then
      redis.call('SET', waiting, 1 .. SEAL, 'KEEPTTL')
    else
      redis.call('DEL', waiting)
    end
    -- A user without permission to publish can still push. Workers then find the job by polling.
    redis.pcall('PUBLISH', waiting, '')
  end
end
