-- Moves waiting jobs to another queue, all or none. `side` runs the shared parts and move_side.lua on the keys of one queue.
--
-- ARGV: the names of both queues, each in quotes. Then for each job its id, and where that name begins in its body, in bytes
-- before the end.
-- Returns 1 if they have moved, 0 if one of them has to stay, and -1 if the source needs an index of ids.
local source, target = side({ unpack(KEYS, 1, #KEYS / 2) }), side({ unpack(KEYS, #KEYS / 2 + 1) })
local now, from, to = source.clock(), ARGV[1], ARGV[2]
local find = source.finder()
if not find then
  return -1
end

local all, by_key = {}, {}
for i = 3, #ARGV, 2 do
  local found = source.waiting_job(now, find(ARGV[i]))
  if not found then
    return 0
  end
  local job = found.job
  local at = #job.body - tonumber(ARGV[i + 1])
  if at < 0 or string.sub(job.body, at + 1, at + #from) ~= from or found.held_until and target.holder(job.unique_key, now) then
    return 0
  end
  found.body = string.sub(job.body, 1, at) .. to .. string.sub(job.body, at + #from + 1)
  if job.ordering_key ~= '' and string.byte(job.ordering_key) ~= 1 then
    by_key[job.ordering_key] = (by_key[job.ordering_key] or 0) + 1
  end
  all[#all + 1], found.index = found, i
end
for key, jobs in pairs(by_key) do
  if source.jobs_with(key) ~= jobs then
    return 0
  end
end

-- Blocked jobs come last, in the order of their numbers.
table.sort(all, function(one, other)
  return one.number < other.number or one.number == other.number and one.index < other.index
end)
-- A script that fails is not undone. In this order, it cannot lose a job.
target.add_all(all, now)
source.take_all(all, now)
return 1
