-- Stores jobs in order, also those with a delay or keys.
--
-- ARGV: for each job its delay and the minimum time its unique key is taken, both in milliseconds,
-- and its record, whose time is ignored. One more argument lets them in although the server is full:
-- `back`, or `front` to put them before the ready jobs.
-- Returns for each job nil, or the id of the job that holds its unique key. Then the positions, from 0, of the
-- duplicates whose priority is above that of a live holder.
local now = clock()
if #ARGV % 3 == 1 then
  stores_in_front = ARGV[#ARGV] == 'front'
  ARGV[#ARGV] = nil
  redis.call('ZREM', scheduled, '')
end
local holders, urgent = {}, {}
for i = 1, #ARGV, 3 do
  local delay, hold, job = tonumber(ARGV[i]), tonumber(ARGV[i + 1]), decode(ARGV[i + 2])
  local id = job.unique_key ~= '' and holder(job.unique_key, now)
  if not id then
    if job.unique_key ~= '' then
      take_unique(job, hold > 0 and now + hold + 1 or 0)
    end
    job.due = delay > 0 and now + delay + 1 or now
    check_new(job.id)
    add(job, now)
  elseif is_above(priority_of(job.body, 1), string.sub(redis.call('HGET', unique, job.unique_key) or '', 23))
    and not redis.call('ZSCORE', unique_held, job.unique_key) then
    urgent[#urgent + 1] = #holders
  end
  holders[#holders + 1] = id or false
end
notify(first_due)
return { holders, urgent }
