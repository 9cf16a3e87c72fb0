-- Deletes finished jobs that have no keys.
--
-- ARGV: the lease of each job.
-- Returns the positions, from 1, of leases that were lost.
local lost = {}
if redis.call('ZREM', leases, unpack(ARGV)) == #ARGV then
  redis.call('HDEL', running, unpack(ARGV))
  if is_indexed() then
    for i, lease in ipairs(ARGV) do
      ARGV[i] = string.sub(lease, 1, 16)
    end
    redis.call('HDEL', ids, unpack(ARGV))
  end
  return lost
end
for i, lease in ipairs(ARGV) do
  if redis.call('HDEL', running, lease) == 0 then
    lost[#lost + 1] = i
  else
    unindex(lease)
  end
end
return lost
