-- Part of migrate.lua: the records of layout 1.
--
-- A job:         1, due time (6 bytes), id (16), deliveries that have ended (4), and the rest.
-- A dead letter: 1, deliveries (4), time of death (6), the reason after its length (2), the error after
--                its length (4), and the rest.
-- The rest:      flags (1 ordering key, 2 unique key, 4 error), each of these after its length (2, 2
--                and 4), and the body.
local function with_rest(job, record, at)
  local flags = string.byte(record, at)
  assert(string.byte(record, 1) == 1 and flags < 8)
  at = at + 1
  job.ordering_key, job.unique_key = '', ''
  if flags % 2 == 1 then
    job.ordering_key, at = struct.unpack('>I2c0', record, at)
  end
  if flags % 4 > 1 then
    job.unique_key, at = struct.unpack('>I2c0', record, at)
  end
  if flags > 3 then
    job.error, at = struct.unpack('>I4c0', record, at)
  end
  job.attempts, job.lost, job.body = math.min(job.attempts, 2 ^ 23), 0, string.sub(record, at)
  return job
end

local function parse_old(record)
  local due, id, attempts, at = struct.unpack('>I6c16I4', record, 2)
  return with_rest({ due = due, id = id, attempts = attempts, error = '' }, record, at)
end

local function parse_old_dead(record)
  local attempts, died, reason, error, at = struct.unpack('>I4I6I2c0I4c0', record, 2)
  return with_rest({ due = died, attempts = attempts, error = reason .. '\n' .. error }, record, at)
end

local function decode_old(record, now)
  local is_valid, job = pcall(parse_old, record)
  return is_valid and job or foreign(record, now)
end

local function decode_old_dead(id, record, now)
  local is_valid, job = pcall(parse_old_dead, record)
  job = is_valid and job or foreign(record, now)
  job.id = #id == 16 and id or foreign(id, now).id
  return job
end
