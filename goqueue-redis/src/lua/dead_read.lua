-- Reads dead letters, and stops after four megabytes.
--
-- ARGV: their ids.
-- Returns for each of the first ids its record, or nil.
local now = clock()
local records, size = {}, 0
for i, id in ipairs(ARGV) do
  local record = redis.call('HGET', dead, id)
  if record and not is_readable(record) then
    local job = foreign(record, now)
    job.id, job.error = id, '\n' .. (is_newer(record) and NEWER or 'invalid record')
    record = encode(job)
  end
  records[i], size = record, size + #(record or '')
  if size > 2 ^ 22 then
    break
  end
end
return records
