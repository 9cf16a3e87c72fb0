-- Takes back claimed jobs that have not asked for a place in their groups, because they were scheduled. They get
-- one or are blocked, and so do more of their kind at the front of the queue.
--
-- ARGV: their leases.
local now = clock()
-- Permits the writes on a server that is out of memory; see claim.lua.
redis.call('ZREM', leases, '')

local placed, size = {}, 0
local function join(job)
  if join_group(job, now) then
    placed[#placed + 1] = job
  end
end

for _, lease in ipairs(ARGV) do
  local record = redis.call('HGET', running, lease)
  if record then
    join(decode(record, now))
  end
end
local taken = 0
while taken < 500 and size < 2 ^ 22 do
  local record = redis.call('LINDEX', ready, taken)
  local job = record and decode(record, now)
  if not job or job.ordering_key ~= '' or not group_of(job) then
    break
  end
  join(job)
  taken, size = taken + 1, size + #record
end
redis.call('LTRIM', ready, taken, -1)
for i = #placed, 1, -1 do
  make_ready(placed[i], now, true)
end
redis.call('HDEL', running, unpack(ARGV))
redis.call('ZREM', leases, unpack(ARGV))
notify(now)
