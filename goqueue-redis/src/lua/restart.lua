-- Gives a leased job another body, and counts this delivery as its first.
--
-- ARGV: the lease and the body.
-- Returns 1, or 0 if the lease was lost.

-- Permits the write on a server that is out of memory; see claim.lua.
redis.call('ZREM', leases, '')
local record = redis.call('HGET', running, ARGV[1])
if not record then
  return 0
end
local job = decode(record, clock())
job.body, job.attempts, job.lost, job.error = ARGV[2], 0, 0, ''
redis.call('HSET', running, ARGV[1], encode(job))
return 1
