-- Runs before each script. The interpreter cannot be interrupted within these functions of its library, and their time grows faster than their
-- arguments. So they get a limit.
local seed = ...
math.randomseed(seed)

-- A search can compare each byte of the text with each byte of the pattern. Plain text is compared many bytes at a time.
local PATTERN_STEPS_MAX = 2 ^ 24
local PLAIN_STEPS_MAX = 2 ^ 28

local function check(name: string, text: any, pattern: any, max: number)
  if type(text) == "string" and type(pattern) == "string" and #text * #pattern > max then
    error(`string.{name}: a text of {#text} bytes with a pattern of {#pattern} bytes could take too long`, 3)
  end
end

local library: any = string
for _, name in { "match", "gmatch", "gsub" } do
  local search = library[name]
  library[name] = function(text, pattern, ...)
    check(name, text, pattern, PATTERN_STEPS_MAX)
    return search(text, pattern, ...)
  end
end

local find, split = library.find, library.split
function library.find(text, pattern, start, plain)
  check("find", text, pattern, if plain then PLAIN_STEPS_MAX else PATTERN_STEPS_MAX)
  return find(text, pattern, start, plain)
end

function library.split(text, separator)
  check("split", text, separator, PLAIN_STEPS_MAX)
  return split(text, separator)
end

local tables: any = table
local sort, move = tables.sort, tables.move

-- Each call of a Luau function can be interrupted.
local function ascending(one: any, other: any): boolean
  return one < other
end

function tables.sort(list, before)
  sort(list, if before then function(one, other) return before(one, other) end else ascending)
end

function tables.move(source, first, last, ...)
  if (tonumber(last) or 0) - (tonumber(first) or 0) > 2 ^ 20 then
    error("table.move: the range has more than a million elements", 2)
  end
  return move(source, first, last, ...)
end

-- An error of the node's functions keeps its traceback outside of the script's memory. So the script gets only its message.
local function plain(problem: any): any
  if typeof(problem) ~= "error" then
    return problem
  end
  return (string.gsub(tostring(problem), "\nstack traceback:.*", ""))
end

local function results(isOk: boolean, ...: any): (boolean, ...any)
  if isOk then
    return true, ...
  end
  return false, plain((...))
end

local protected, handled = pcall, xpcall

return function(...)
  return results(protected(...))
end, function(body, handler, ...)
  return handled(body, function(problem)
    return handler(plain(problem))
  end, ...)
end
