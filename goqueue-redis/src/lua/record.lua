-- Shared: the record of a job. All numbers are big-endian.
--
--    1 byte   format, 1
--    6 bytes  when it is or was due, in milliseconds since the Unix epoch
--   16 bytes  id
--    1 byte   deliveries that ended because their lease expired, at most 255
--    3 bytes  all deliveries that have ended
--    ordering key and unique key, each after its length in 2 bytes
--    last error, after its length in 4 bytes
--    body
--
-- Later formats have a higher number, and keep the time and the id where they are.
local FORMAT = '>BI6c16BI3I2c0I2c0I4c0'
local NO_KEYS_OR_ERROR = string.rep('\0', 8)
local NEWER = 'stored by a newer goqueue, in a format that this version cannot read'

local function is_readable(record)
  return string.byte(record, 1) == 1
    and (string.sub(record, 28, 35) == NO_KEYS_OR_ERROR or pcall(struct.unpack, FORMAT, record))
end

-- Returns whether a value is a record of a later format. From 9 on, the number could also be the first
-- character of a text, so a plausible time must follow.
local function is_newer(record)
  if #record < 23 then
    return false
  end
  local format, due = struct.unpack('>BI6', record)
  return format > 1 and (format < 9 or due > 1.6e12 and due < 2 ^ 42)
end

-- Returns a job around a value that is no record. It fails to decode in a worker and becomes a dead
-- letter, instead of blocking the queue.
local function foreign(value, now)
  return {
    due = now, id = string.sub(redis.sha1hex(value), 1, 16), lost = 0, attempts = 0, ordering_key = '',
    unique_key = '', error = '', body = value,
  }
end

-- Returns a job for any value. One of a later format is encoded as it was, whatever is changed.
local function decode(record, now)
  local is_whole, format, due, id, lost, attempts, ordering_key, unique_key, error, at =
    pcall(struct.unpack, FORMAT, record)
  if is_whole and format == 1 then
    return {
      due = due, id = id, lost = lost, attempts = attempts, ordering_key = ordering_key,
      unique_key = unique_key, error = error, body = string.sub(record, at),
    }
  end
  local job = foreign(record, now)
  if is_newer(record) then
    job.newer, job.error, job.due, job.id = record, NEWER, struct.unpack('>I6c16', record, 2)
  end
  return job
end

-- Returns a job with only its id and keys, without copying the body, or false for any other value.
local function keys_of(record)
  local is_whole, format, id, ordering_key, unique_key = pcall(struct.unpack, '>Bxxxxxxc16xxxxI2c0I2c0', record)
  return is_whole and format == 1 and { id = id, ordering_key = ordering_key, unique_key = unique_key }
end

local function encode(job)
  return job.newer or struct.pack(FORMAT, 1, job.due, job.id, job.lost, job.attempts,
    #job.ordering_key, job.ordering_key, #job.unique_key, job.unique_key, #job.error, job.error)
    .. job.body
end

-- Returns the record, or a new one around any other value, for the client to read.
local function valid(record, now)
  if is_readable(record) then
    return record
  end
  local job = decode(record, now)
  job.newer = nil
  return encode(job)
end

-- Returns the reply of a script that would delete a job of a later format, whose keys it cannot free.
local function refuse_newer()
  return redis.error_reply('ERR a job was ' .. NEWER)
end
