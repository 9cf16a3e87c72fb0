-- Shared: priorities, which the body of a job begins with. Only normal jobs wait in `ready`. The others are
-- ready as members of `scheduled` with a negative score: their time, less one STEP for low and two for high.
local STEP = 2 ^ 43

-- Returns what to subtract from the time of a job whose body begins at `at`, or nil for normal priority.
local function offset_of(text, at)
  local priority = priority_of(text, at)
  return priority and (priority == 'h' and 2 * STEP or STEP)
end

-- Adds a job to the end of the ready ones with its priority, or to the front.
local function make_ready(job, now, is_first)
  local offset = offset_of(job.body, 1)
  if offset then
    schedule(encode(job), (is_first and job.due or now) - offset)
  elseif is_first then
    push_front(encode(job))
  else
    push_back({ encode(job) })
  end
end

-- Returns the numbers of ready jobs with high and with low priority.
local function count_priorities()
  return redis.call('ZCOUNT', scheduled, '-inf', -STEP - 1), redis.call('ZCOUNT', scheduled, -STEP, '(0')
end
