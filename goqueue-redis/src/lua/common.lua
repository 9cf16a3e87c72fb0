-- Part of every script. The keys that a script uses are local variables with the names of the keys,
-- as listed in scripts.rs.

-- Returns the server's time in milliseconds, rounded down. Durations therefore end a millisecond
-- later than their sum, so that nothing is early.
local function clock()
  local time = redis.call('TIME')
  return time[1] * 1000 + math.floor(time[2] / 1000)
end

-- Wakes waiting workers for a job that is due before the next one they know of. `waiting` exists
-- while a worker waits, and holds that time. It is also the name of the channel.
local function notify(due)
  local next_due = redis.call('GET', waiting)
  if next_due and due < (tonumber(next_due) or math.huge) then
    redis.call('DEL', waiting)
    -- A user without permission to publish can still push. Workers then find the job by polling.
    redis.pcall('PUBLISH', waiting, '')
  end
end
