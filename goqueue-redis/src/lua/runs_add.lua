-- Stores runs.
--
-- ARGV: for each run its head, details, payload and output.
local count = #ARGV / 4
local number = redis.call('HINCRBY', runs, 'last', count) - count
for at = 1, #ARGV, 4 do
  number = number + 1
  local seq, scored = hex(number), {}
  local fields = { seq, ARGV[at], seq .. 'd', ARGV[at + 1] }
  for offset, suffix in ipairs({ 'p', 'o' }) do
    if ARGV[at + 1 + offset] ~= '' then
      fields[#fields + 1] = seq .. suffix
      fields[#fields + 1] = ARGV[at + 1 + offset]
    end
  end
  redis.call('HSET', runs, unpack(fields))
  for _, member in ipairs(members_of(ARGV[at], seq)) do
    scored[#scored + 1] = '0'
    scored[#scored + 1] = member
  end
  redis.call('ZADD', run_index, unpack(scored))
end
