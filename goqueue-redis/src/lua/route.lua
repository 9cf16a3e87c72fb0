-- Shared: reads the route, which the body of a job begins with. `goqueue_core::job::Route` describes its bytes.

-- Returns 'h' or 'l' for a job whose body begins at `at`, or nil for normal priority.
local function priority_of(text, at)
  return string.match(text, '^{"route":"([hl])', at)
end

-- Returns whether the first of two priorities is higher. Anything but 'h' and 'l' is normal.
local function is_above(one, other)
  return one ~= other and (one == 'h' or other == 'l')
end

-- Returns the concurrency and the key of a job's group.
local function group_of(job)
  local concurrency, id = string.match(job.body, '^{"route":"[hnl][cr](%d%d%d%d)([0-9a-f]+)')
  if id and #id >= 32 then
    return math.max(1, concurrency), '\1' .. string.sub(id, 1, 32)
  end
end

-- Returns the concurrency in the record of a job with this group key, if it has normal priority, no unique key and no error.
local function plain_concurrency(record, key)
  return string.match(record, '^%z%z%z%z%z%z{"route":"n[cr](%d%d%d%d)', 30 + #key)
end
