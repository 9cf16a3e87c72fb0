-- Counts the ready jobs by what blocks them. Reads only.
--
-- ARGV: the ids of the held groups.
-- Returns the numbers of free jobs, of those among them in held groups, of jobs that are blocked by a key and by a
-- group, and whether all are exact.
local MOST_KEYS, SAMPLE, MOST_JOBS = 200, 100, 10000
local now = clock()

local function due(key)
  return redis.call('ZCOUNT', key, '-inf', now)
end

local listed, due_jobs, expired = redis.call('LLEN', ready), due(scheduled), due(leases)
local free = listed + due_jobs + expired
local all_blocked = redis.call('ZCARD', blocked) - redis.call('ZCOUNT', blocked_due, '(' .. now, '+inf')

local by_group = 0
local seen = each_blocking(MOST_KEYS, function(group, jobs)
  by_group = by_group + (group and jobs or 0)
end)
local rest = redis.call('ZCARD', blocked) - seen
local is_exact, size, hits = rest == 0, math.min(rest, SAMPLE), 0
budget = 2 ^ 22
local probes = 0
while probes < size and budget > 0 do
  each(blocked, seen + math.floor((probes + 0.5) * rest / size), 1, function(member)
    hits = hits + (joined_group(member, 7) and 1 or 0)
  end)
  probes = probes + 1
end
by_group = math.min(all_blocked, by_group + (probes > 0 and math.floor(rest * hits / probes) or 0))

local held, is_held = 0, {}
local function count_held(record)
  held = held + (record and is_held[joined_group(record, 1) or ''] or 0)
end
if #ARGV > 0 then
  for _, id in ipairs(ARGV) do
    is_held[id] = 1
  end
  budget = 2 ^ 22
  local read = each(scheduled, 0, math.min(due_jobs, MOST_JOBS), count_held)
    + each(ready, 0, math.min(listed, MOST_JOBS), count_held)
    + each(leases, 0, math.min(expired, MOST_JOBS), function(lease)
      local record = redis.call('HGET', running, lease)
      budget = budget - #(record or '')
      count_held(record)
    end)
  is_exact = is_exact and read == listed + due_jobs + expired
end
return { free, held, all_blocked - by_group, by_group, is_exact }
