//! Bad Luau scripts are stopped, and their next call works.

use super::*;

/// The error of a call with this body. Without the limits, each would run for minutes or fill the memory.
fn stopped(body: &str, limits: Limits) -> String {
    let script = hook(&format!("if event == 'shout' then\n{body}\nend return true"));
    let mut results = run(script, limits, &[SHOUT, &SHOUT.replace("shout", "other")]);
    assert_eq!(results[1], r#"{"answer":[true],"effects":[]}"#, "{body}");
    results.remove(0)
}

#[test]
fn slow_calls_are_ended() {
    for body in [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "pcall(function() while true do end end)",
        "xpcall(function() while true do end end, function() while true do end end)",
        "string.find(string.rep('a', 30000), '.-.-.-.-b')",
        "string.find(string.rep('a', 60), string.rep('a?', 60) .. string.rep('a', 60) .. 'b')",
        "tostring(setmetatable({}, {__tostring = function() while true do end end}))",
        "local a = string.rep('a', 5e5) local t = table.create(5e4, a .. 'x') t[7] = a .. 'y' for i = 1, 5e4, 2 do t[i] = t[7] end table.sort(t)",
        "local t = {1} for _ = 1, 100 do t = {t, t} end send('ann', t)",
    ] {
        let result = stopped(body, Limits { call_time: Duration::from_millis(30), ..PATIENT });
        assert!(result.contains("logic.call_time") || result.contains("MiB of results"), "{body}: {result}");
    }
}

#[test]
fn functions_that_cannot_be_interrupted_are_limited() {
    for body in [
        "string.find(string.rep('a', 1e6), string.rep('a', 5e5) .. 'b', 1, true)",
        "string.rep('a', 1e6):split(string.rep('a', 5e5) .. 'b')",
        "string.rep('a', 1e6):match('[' .. string.rep('b', 1e5) .. 'a]*c')",
        "table.move({}, 1, 2 ^ 31 - 3, 2)",
    ] {
        let result = stopped(body, PATIENT);
        assert!(result.contains("could take too long") || result.contains("more than a million"), "{body}: {result}");
    }
}

#[test]
fn large_values_are_refused() {
    for body in [
        "local s = string.rep('x', 1e9)",
        "local s = 'x' for _ = 1, 40 do s ..= s end",
        "local t = {} while true do table.insert(t, {1, 2, 3}) end",
        "local t = table.create(5e7, 0)",
        "local b = buffer.create(1e9)",
        "table.concat(table.create(1e4, 'x'), string.rep('y', 1e4))",
    ] {
        let result = stopped(body, PATIENT);
        assert!(result.contains("logic.memory"), "{body}: {result}");
    }
}

#[test]
fn deep_recursion_is_an_error() {
    for body in [
        "local function f() return 1 + f() end f()",
        "local function f() string.gsub('a', 'a', f) end f()",
        "local function f() assert(pcall(f)) end f()",
        "local t = setmetatable({}, {__index = function(t, k) return t[k + 1] end}) local _ = t[1]",
        "json.decode(string.rep('[', 1e4) .. string.rep(']', 1e4))",
    ] {
        assert!(stopped(body, PATIENT).starts_with(r#"{"error":"s"#), "{body}");
    }
}

#[test]
fn flood_of_effects_fails_even_if_the_script_catches_the_error() {
    for body in
        ["for _ = 1, 1001 do pcall(log, 'a') end", "local s = string.rep('x', 1e6) while true do send('ann', s) end"]
    {
        assert!(stopped(body, PATIENT).contains("more than 1000 effects"), "{body}");
    }
}

#[test]
fn start_has_limits_too() {
    let limits = Limits { call_time: Duration::from_millis(1), ..PATIENT };
    assert!(
        compile(b"while true do end", limits)
            .unwrap_err()
            .message
            .starts_with("s:1: the start has used more than 20ms")
    );
    assert!(refusal("local s = string.rep('x', 1e8)").contains("logic.memory"));
    assert!(refusal(vec![b' '; crate::FILE_BYTES_MAX + 1]).contains("more than 2 MiB"));
}

#[test]
fn garbage_does_not_use_up_the_memory() {
    let script = format!("local kept = string.rep('x', 2.4e6)\n{}", hook("return #string.rep(event, 1e4) < #kept"));
    assert!(run(script, PATIENT, &[SHOUT; 500]).iter().all(|result| result.contains("[true]")));
}

#[test]
fn chains_in_brackets_do_not_overflow_the_stack_of_the_compiler() {
    let chains = format!("local x = {}y{}", "(".repeat(300), format!("){}", ".a".repeat(600)).repeat(300));
    assert!(compile(chains.as_bytes(), PATIENT).unwrap_err().message.starts_with("s:"));
}
