-- Returns the `seq` and the head of the last runs of a listing.
--
-- ARGV: the listing, the position before which to begin, and the limit.
local found = {}
for _, member in ipairs(last_of(ARGV[1], ARGV[2], ARGV[3])) do
  local seq = seq_of(member)
  found[#found + 1] = { seq, redis.call('HGET', runs, seq) }
end
return found
