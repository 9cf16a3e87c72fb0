-- Shared: reading a bounded number of jobs to see their groups. keys.lua describes how those are stored.

-- How many more bytes the script may read.
local budget = 2 ^ 22

-- Returns the id of the group that the record at `start` has joined. Its ordering key then has 33 bytes, which is '!'.
local function joined_group(value, start)
  return string.match(value, '^%z!\1(%x+)', start + 27)
end

-- Visits up to `count` values of `ready` or a sorted set from a position on. Stops if `visit` returns true or the budget
-- is used up. Returns how many it has visited.
local function each(key, first, count, visit)
  local seen, largest, step = 0, 1, 1
  while seen < count and budget > 0 do
    local last = first + math.min(seen + step, count) - 1
    local values = redis.call(key == ready and 'LRANGE' or 'ZRANGE', key, first + seen, last)
    for _, value in ipairs(values) do
      if budget <= 0 then
        return seen
      end
      seen, budget, largest = seen + 1, budget - #value, math.max(largest, #value)
      if visit(value) then
        return seen
      end
    end
    if #values == 0 then
      break
    end
    step = math.max(1, math.min(100, math.floor(budget / largest)))
  end
  return seen
end

-- Visits up to `most` ordering keys and groups that have blocked jobs, each with the id of the group and the number of
-- those jobs. Returns the number of jobs of all that it has visited.
local function each_blocking(most, visit)
  local seen = 0
  for _ = 1, most do
    local member, key_number = unpack(redis.call('ZRANGE', blocked, seen, seen, 'WITHSCORES'))
    if not member or budget <= 0 then
      break
    end
    local jobs = redis.call('ZCOUNT', blocked, key_number, key_number)
    visit(joined_group(member, 7), jobs)
    seen, budget = seen + jobs, budget - #member
  end
  return seen
end
