-- Deletes runs, also on a server that is out of memory. Returns their number.
--
-- ARGV: the `seq` of each.
local deleted = 0
for _, seq in ipairs(ARGV) do
  local head = redis.call('HGET', runs, seq)
  if head then
    redis.call('ZREM', run_index, unpack(members_of(head, seq)))
    redis.call('HDEL', runs, seq, seq .. 'd', seq .. 'p', seq .. 'o')
    deleted = deleted + 1
  end
end
return deleted
