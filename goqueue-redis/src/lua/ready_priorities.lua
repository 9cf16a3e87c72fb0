-- Returns whether there are ready jobs with high, normal and low priority, and whether more may be due.
local now = clock()
-- Permits the writes on a server that is out of memory; see claim.lua.
redis.call('ZREM', leases, '')
local moved = math.max(promote(now), recover(now))
local high, low = count_priorities()
return { high > 0, redis.call('LLEN', ready) > 0, low > 0, moved == MOST }
