-- Shared: the index of runs. finished.rs describes it.
local DIGITS = 12

local function hex(number)
  -- In two halves, since `format` may cut a number to 32 bits.
  return string.format('%06x%06x', math.floor(number / 2 ^ 24), number % 2 ^ 24)
end

local function seq_of(member)
  return string.sub(member, -DIGITS)
end

-- Returns the members that lead to a run.
local function members_of(head, seq)
  local lines = {}
  for line in string.gmatch(head .. '\n', '([^\n]*)\n') do
    lines[#lines + 1] = line
  end
  local at = '\n' .. lines[1] .. seq
  local members = { 's\n' .. seq, 'a' .. at, 'i' .. lines[2] .. '\n' .. seq, 'n' .. lines[3] .. at, 'q' .. lines[4] .. at }
  if lines[5] ~= 'succeeded' then
    members[#members + 1] = 'o' .. lines[5] .. at
  end
  for tag = 6, #lines do
    members[#members + 1] = 't' .. lines[tag] .. at
  end
  return members
end

-- Returns the last members of a listing that are below `before`, the last first.
local function last_of(listing, before, limit)
  local start = listing .. '\n'
  return redis.call('ZRANGE', run_index, '(' .. start .. before, '[' .. start, 'BYLEX', 'REV', 'LIMIT', 0, limit)
end
