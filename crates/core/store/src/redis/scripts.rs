//! The scripts that run inside the server. Each call of a script is atomic.
//!
//! The hash `PREFIX:values` maps each key to its encoded stamp, followed by its value. The sorted set `PREFIX:keys` has the same keys in their order.
//!
//! The checksums are fields of the hash `PREFIX:format`, and count only while that names format 2 or later. A row from
//! format 1 has none until it is saved again.

/// Stores the versions of the format if the store is new. Returns whether it is, and the stored versions.
pub(super) const OPEN: &str = "
local is_new = redis.call('EXISTS', KEYS[1]) == 0
if is_new then
    redis.call('HSET', KEYS[1], 'format', ARGV[1], 'oldest_reader', ARGV[2], 'oldest_version', ARGV[3])
end
return {is_new and 1 or 0, redis.call('HMGET', KEYS[1], 'format', 'oldest_reader', 'oldest_version')}";

/// Stores the versions of a format, unless the store needs that reader already.
pub(super) const RAISE: &str = "
if (tonumber(redis.call('HMGET', KEYS[1], 'oldest_reader')[1]) or 0) < tonumber(ARGV[2]) then
    redis.call('HSET', KEYS[1], 'format', ARGV[1], 'oldest_reader', ARGV[2], 'oldest_version', ARGV[3])
end";

/// Finds damage. `stored` is a stamp with its value. `add_row` appends a key, that string, and the state of the row.
macro_rules! verification {
    () => {
        "
local has_checksums = (tonumber(redis.call('HMGET', KEYS[3], 'oldest_reader')[1]) or 1) >= 2
local function checksum(key, stored)
    return string.sub(redis.sha1hex(#key .. ':' .. key .. stored), 1, 16)
end
local function is_damaged(key, stored)
    if #stored < 32 then return true end
    local expected = has_checksums and redis.call('HGET', KEYS[3], '#' .. key)
    return expected and expected ~= checksum(key, stored)
end
local function add_row(rows, key, stored)
    rows[#rows + 1] = key
    rows[#rows + 1] = stored
    rows[#rows + 1] = is_damaged(key, stored) and 'damaged' or ''
end"
    };
}

/// Returns rows. Its arguments are the command that lists keys, its two bounds, and the most entries and bytes.
pub(super) const PAGE: &str = concat!(
    verification!(),
    "
local page, bytes = {}, 0
for _, key in ipairs(redis.call(ARGV[1], KEYS[2], ARGV[2], ARGV[3], 'LIMIT', 0, ARGV[4])) do
    local stored = redis.call('HGET', KEYS[1], key) or ''
    add_row(page, key, stored)
    bytes = bytes + math.max(#stored - 32, 0)
    if bytes >= tonumber(ARGV[5]) then break end
end
return page"
);

/// Returns the rows of the keys in its arguments.
pub(super) const READ: &str = concat!(
    verification!(),
    "
local rows = {}
for _, key in ipairs(ARGV) do
    local stored = redis.call('HGET', KEYS[1], key)
    if stored or redis.call('ZRANGEBYLEX', KEYS[2], '[' .. key, '[' .. key)[1] then
        add_row(rows, key, stored or '')
    end
end
return rows"
);

/// Compares two encoded stamps as numbers, because Lua compares strings by the rules of the server's language.
macro_rules! is_newer {
    () => {
        "
local function is_newer(one, other)
    local is_same_epoch = string.sub(one, 1, 24) == string.sub(other, 1, 24)
    for at = is_same_epoch and 25 or 1, 29, 4 do
        local left, right = struct.unpack('>I4', one, at), struct.unpack('>I4', other, at)
        if left ~= right then return left > right end
    end
    return false
end"
    };
}

/// Calls a function for each change in the arguments, which [`add_changes`](super::packed::add_changes) has written. It gets the key, the newest
/// stamp that may disappear, the new stamp with its value (empty if the key is deleted), and the text.
macro_rules! each_change {
    () => {
        "
local function each_change(apply)
    for _, packed in ipairs(ARGV) do
        local at = 1
        while at <= #packed do
            local key, limit, new, text
            key, limit, new, text, at = struct.unpack('>I4c0I4c0I4c0I4c0', packed, at)
            apply(key, limit, new, text)
        end
    end
end"
    };
}

/// Applies a batch, and returns the number of stored puts. With checksums, a put also repairs the list of keys.
pub(super) const COMMIT: &str = concat!(
    verification!(),
    is_newer!(),
    each_change!(),
    "
local stored = 0
each_change(function(key, limit, new)
    local old = redis.call('HGET', KEYS[1], key)
    if old and #old >= 32 and is_newer(old, limit) and not is_damaged(key, old) then
        -- It stays.
    elseif new == '' then
        redis.call('HDEL', KEYS[1], key)
        redis.call('ZREM', KEYS[2], key)
        if has_checksums then redis.call('HDEL', KEYS[3], '#' .. key) end
    else
        if not old or has_checksums then redis.call('ZADD', KEYS[2], 0, key) end
        redis.call('HSET', KEYS[1], key, new)
        if has_checksums then redis.call('HSET', KEYS[3], '#' .. key, checksum(key, new)) end
        stored = stored + 1
    end
end)
return stored"
);

/// Changes a cache. Its keys are the hashes of the values and of the texts.
pub(super) const CACHE: &str = concat!(
    is_newer!(),
    each_change!(),
    "
each_change(function(key, limit, new, text)
    local old = redis.call('HGET', KEYS[1], key)
    if old and is_newer(old, limit) then
        -- It stays.
    elseif new == '' then
        redis.call('HDEL', KEYS[1], key)
        redis.call('HDEL', KEYS[2], key)
    else
        redis.call('HSET', KEYS[1], key, new)
        redis.call('HSET', KEYS[2], key, text)
    end
end)"
);

/// Estimates the bytes of all entries, for servers that refuse `MEMORY USAGE`. Its argument is the number of entries that it measures.
pub(super) const SIZE: &str = "
local entries, bytes = redis.call('ZCARD', KEYS[2]), 0
local samples = math.min(entries, tonumber(ARGV[1]))
for sample = 0, samples - 1 do
    local rank = math.floor(sample * entries / samples)
    local key = redis.call('ZRANGE', KEYS[2], rank, rank)[1]
    bytes = bytes + 2 * #key + redis.call('HSTRLEN', KEYS[1], key)
end
return math.floor(bytes * entries / math.max(samples, 1))";

/// Whether the mark of a complete cache has the value of the argument, and each value has its text.
pub(super) const IS_COMPLETE: &str = "
return redis.call('HGET', KEYS[1], '') == ARGV[1] and redis.call('HLEN', KEYS[1]) == redis.call('HLEN', KEYS[2]) + 1";
