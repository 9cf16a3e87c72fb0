-- Counts the jobs of groups. Reads only.
--
-- ARGV: the ids of the groups.
-- Returns for each the numbers of jobs with a place and of blocked jobs.
local counts = {}
for i, id in ipairs(ARGV) do
  local key_number, places = unpack(redis.call('HMGET', ordering, '\1' .. id, '\1' .. id .. '#'))
  counts[i * 2 - 1] = key_number and tonumber(places or 1) or 0
  counts[i * 2] = key_number and redis.call('ZCOUNT', blocked, key_number, key_number) or 0
end
return counts
