-- Lists the groups in which a job has a place. If it stops early, it adds some that have blocked jobs. Reads only.
--
-- ARGV: the number of groups after which it stops.
-- Returns their ids, and whether these are all.
local most, groups, cursor = tonumber(ARGV[1]), {}, '0'
for _ = 1, 50 do
  local found
  cursor, found = unpack(redis.call('HSCAN', ordering, cursor, 'MATCH', '\1*#', 'COUNT', 200))
  for i = 1, #found, 2 do
    groups[#groups + 1] = string.sub(found[i], 2, -2)
  end
  if cursor == '0' or #groups >= most then
    break
  end
end
if cursor ~= '0' then
  each_blocking(most, function(group)
    groups[#groups + 1] = group
  end)
end
return { groups, cursor == '0' }
