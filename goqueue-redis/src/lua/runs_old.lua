-- Returns the `seq` and the head of runs that are too old or too many.
--
-- ARGV: the time before which they have ended, the number to keep, and the limit.
local found = {}
local function add(listing, before)
  local start = listing .. '\n'
  for _, member in ipairs(redis.call('ZRANGEBYLEX', run_index, '[' .. start, '(' .. start .. before, 'LIMIT', 0, ARGV[3])) do
    local seq = seq_of(member)
    found[#found + 1] = { seq, redis.call('HGET', runs, seq) }
  end
end
add('a', ARGV[1])
add('s', hex(math.max((redis.call('HGET', runs, 'last') or 0) - ARGV[2] + 1, 0)))
return found
