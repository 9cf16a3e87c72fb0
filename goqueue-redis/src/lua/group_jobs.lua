-- Finds a job of each group: its first blocked one, or else one with a place among the first that run or wait. Reads only.
--
-- ARGV: the ids of the groups.
-- Returns for each the record of the job, or nil.
local MOST_JOBS = 10000
local records, missing, left = {}, {}, 0
for i, id in ipairs(ARGV) do
  local key_number = redis.call('HGET', ordering, '\1' .. id)
  local member = key_number and redis.call('ZRANGEBYSCORE', blocked, key_number, key_number, 'LIMIT', 0, 1)[1]
  records[i] = member and string.sub(member, 7) or false
  if key_number and not member then
    missing[id], left = i, left + 1
  end
end

local function take(record)
  local id = record and joined_group(record, 1)
  if id and missing[id] then
    records[missing[id]], left = record, left - 1
    missing[id] = nil
  end
  return left == 0
end

local function take_running(lease)
  local record = redis.call('HGET', running, lease)
  budget = budget - #(record or '')
  return take(record)
end

for _, key in ipairs({ ready, leases, scheduled }) do
  budget = 2 ^ 22
  each(key, 0, left > 0 and MOST_JOBS or 0, key == leases and take_running or take)
end
return records
