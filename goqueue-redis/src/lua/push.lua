-- Stores jobs that are due now and have no keys, in order.
--
-- ARGV: the record of each job.
--
-- Clients stamp the records with their own time, since rebuilding them here would take half of the
-- whole call: 2.9 instead of 1.9 µs of server time per job in batches of 500. Only if the clocks
-- differ, the time is replaced.
local now = clock()
if math.abs(now - struct.unpack('>I6', ARGV[1], 2)) > 100 then
  local head = struct.pack('>BI6', 1, now)
  for i, record in ipairs(ARGV) do
    ARGV[i] = head .. string.sub(record, 8)
  end
end
push_back(ARGV)
notify(now)
