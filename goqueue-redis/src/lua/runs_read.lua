-- Returns the `seq`, head, details, payload and output of the last runs of jobs.
--
-- ARGV: the most runs of one job, and the ids.
local found = {}
for at = 2, #ARGV do
  for _, member in ipairs(last_of('i' .. ARGV[at], 'g', ARGV[1])) do
    local seq = seq_of(member)
    found[#found + 1] = { seq, unpack(redis.call('HMGET', runs, seq, seq .. 'd', seq .. 'p', seq .. 'o')) }
  end
end
return found
