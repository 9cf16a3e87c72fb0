-- Counts what is stored in other formats. Reads only.
--
-- Returns the numbers of waiting jobs, leased jobs, dead letters and held unique keys in layout 1, and
-- whether one of the next jobs has a newer format.
local has_newer, size = false, 0
for at = 0, 99 do
  local first, second = redis.call('LINDEX', ready, at) or '', redis.call('ZRANGE', scheduled, at, at)[1] or ''
  has_newer, size = is_newer(first) or is_newer(second), size + #first + #second
  if has_newer or size == 0 or size > 2 ^ 22 then
    break
  end
end
return {
  redis.call('LLEN', old_ready) + redis.call('ZCARD', old_scheduled) + redis.call('ZCARD', old_blocked),
  redis.call('ZCARD', old_leases),
  redis.call('ZCARD', old_dead_times),
  redis.call('ZCARD', old_unique_held),
  has_newer,
}
