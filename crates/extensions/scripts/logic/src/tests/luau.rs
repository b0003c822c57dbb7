//! What Luau scripts see and return.

use tickwire_quotes::decode::decode_json;

use super::*;

/// The result of the hook `message` for a payload.
fn message(body: &str, payload: &str) -> String {
    run(hook(body), PATIENT, &[&SHOUT.replace("{}", payload)]).remove(0)
}

#[test]
fn unchanged_members_keep_their_text_and_order() {
    let payload = r#"{"z":1.10,"id":1234567890123456789,"none":null,"list":[],"in":{"e":1e2,"old":1},"l":[1.0,null,2],"s":"\u00e9"}"#;
    let body = "payload['in'].old = nil payload.l[3] = 3 payload.copy = payload.id payload.a = json.array() return true, payload";
    let expected = r#"{"z":1.10,"id":1234567890123456789,"none":null,"list":[],"in":{"e":1e2},"l":[1.0,null,3],"s":"\u00e9","a":[],"copy":1234567890123456789}"#;
    assert_eq!(message(body, payload), format!(r#"{{"answer":[true,{expected}],"effects":[]}}"#));
}

#[test]
fn null_is_nil_except_in_the_change_of_a_state() {
    let script = hook("return true, {payload.a == nil, payload.a == json.null}");
    let line = |event| format!(r#"{{"message": [{{}}, "t", "{event}", {{"a": null}}]}}"#);
    let results = run(script, PATIENT, &[&line("shout"), &line("change")]);
    assert!(results[0].contains("[true,false]") && results[1].contains("[false,true]"), "{results:?}");
}

#[test]
fn decimals_are_exact_and_refuse_floats() {
    let body = "local a = decimal('0.1') return true, {a + '0.2', 3 * a, -a, a:div(3, 4), a == decimal('0.10'), a < a + 1, typeof(a), a .. '$'}";
    assert!(message(body, "{}").contains(r#"["0.3","0.3","-0.1","0.0333",true,true,"decimal","0.1$"]"#));
    assert!(message("return true, decimal('1') + 0.5", "{}").contains("s:2: the number 0.5 is a float"));
    assert!(message("return true, decimal(1) / 3", "{}").contains("a:div(b, 5)"));
}

#[test]
fn errors_name_the_line_of_the_script() {
    for (body, expected) in [
        ("return #payload.body", "s:2: attempt to get length of a nil value"),
        ("\nerror('no')", "s:3: no"),
        ("send('ann')", "s:2: send: the payload is missing"),
        ("string.find(nil, 'a')", "s:2: invalid argument #1 to 'find'"),
        ("state.get('other', 'k')", "s:2: state.get: \\\"other\\\" is not in the script's list states"),
        ("return 1", "s: message must return true, or false and a reason"),
        ("local t = {} t.t = t return true, t", "contains itself"),
        ("return true, {0 / 0}", "JSON has no form"),
    ] {
        let result = message(body, "{}");
        assert!(result.starts_with(r#"{"error":"#) && result.contains(expected), "{body}: {result}");
    }
}

#[test]
fn failed_call_has_no_effects() {
    let script = hook("state.put('s', 'k', (state.get('s', 'k') or 0) + 1) assert(event ~= 'bad') return true");
    let results = run(script, PATIENT, &[SHOUT, &SHOUT.replace("shout", "bad"), SHOUT]);
    assert_eq!(results[2], r#"{"answer":[true],"effects":[{"state.put":["s","k",2]}]}"#);
}

#[test]
fn operations_on_one_record_are_joined() {
    let body = "state.put('s', 'a', {x = 1, y = 2}) state.patch('s', 'a', {x = json.null}) state.put('s', 'b', 1) state.drop('s', 'b') return true";
    assert!(message(body, "{}").ends_with(r#"[{"state.put":["s","a",{"y":2}]},{"state.drop":["s","b"]}]}"#));
}

#[test]
fn script_reaches_nothing_outside() {
    let names =
        "require, loadstring, load, getfenv, setfenv, io, os, debug, coroutine, collectgarbage, newproxy, _G, dofile";
    assert!(message(&format!("return true, next({{{names}}}) == nil"), "{}").contains("[true,true]"));
    for body in [
        "string.upper = nil",
        "getmetatable('').__index = {}",
        "state.get = nil",
        "getmetatable(decimal(1)).__add = nil",
    ] {
        assert!(message(&format!("{body} return true"), "{}").starts_with(r#"{"error":"#), "{body}");
    }
}

#[test]
fn in_scripts_in_a_file_are_refused_with_their_cause() {
    let bytecode = mlua::chunk::Compiler::new().compile("return {}").unwrap();
    assert!(refusal(bytecode).contains("bytecode is not accepted"));
    let derive = |from| {
        format!(
            "return {{derive = {{A = {{from = {{'B'}}, value = print}}, B = {{from = {{'{from}'}}, value = print}}}}}}"
        )
    };
    for (file, expected) in [
        ("return {\n  message = function(\n}", "s:3: "),
        ("", "must return a table"),
        ("return {}", "has no hook"),
        ("return {mesage = print}", "\"mesage\" is unknown"),
        ("return {quote = print}", "needs symbols"),
        ("return {quote = print, symbols = 'EURUSD'}", "symbols: invalid type"),
        ("return {timer = print, every = 5}", "expected a time with a unit"),
        ("log('a') return {leave = print}", "s:1: log can only be used in a hook"),
        (&derive("A"), "A depends on itself: A from B from A"),
        (&format!("return {}", "(".repeat(100_000)), "s:1: "),
    ] {
        assert!(refusal(file).contains(expected), "{}", refusal(file));
    }
    assert!(compile(derive("C").as_bytes(), PATIENT).is_ok());
}

#[test]
fn encoding_and_line_ends_do_not_matter() {
    let text = hook("-- é\nreturn true, 'é'");
    let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for file in [utf16, format!("\u{feff}{}", text.replace('\n', "\r\n")).into(), text.replace('\n', "\r").into()] {
        assert_eq!(run(file, PATIENT, &[SHOUT]), [r#"{"answer":[true,"é"],"effects":[]}"#]);
    }
}

#[test]
fn recording_drives_quotes_computed_symbols_and_the_timer() {
    let script =
        "return {symbols = {'TWICE'}, quote = function(q, before) log(q.bid, q.high, q.n, before and before.bid) end,
        every = '1s', timer = function(now) log(now) end,
        derive = {TWICE = {from = {'A'}, value = function(a) return {bid = a.bid * 2, ask = a.ask * 2} end}}}";
    let mut runner = TestRunner::new(compile(script.as_bytes(), PATIENT).unwrap(), SignedSymbols::default());
    let mut lines = Vec::new();
    for (ms, bid) in [(850, 1), (860, 9), (870, 2), (1_500, 3)] {
        let json = format!(r#"{{"symbol":"A","bid":{bid},"ask":10,"ts":{}}}"#, 1_700_000_000_000_000_i64 + ms * 1_000);
        runner.quote(decode_json(json.as_bytes(), 1).unwrap().quotes().next().unwrap(), &mut lines);
    }
    runner.finish(&mut lines);
    let logged: Vec<_> =
        lines.iter().filter_map(|line| line.split_once(r#""log":[""#)?.1.strip_suffix("\"]}]}")).collect();
    assert_eq!(logged, ["2 2 1 null", "4 18 2 2", "1700000001000000", "6 6 1 4"]);
}

#[test]
fn a_call_reads_its_own_changes() {
    let script = "return { states = {'s'}, message = function()
        state.patch('s', 'old', {b = 2}) state.put('s', 'new', 1) state.put('s', 'new', state.get('s', 'new') + 1) state.drop('s', 'gone')
        return true, {state.get('s', 'old'), state.get('s', 'new'), state.get('s', 'gone') == nil}
    end }";
    let lines = [r#"{"state.put": ["s", "old", {"a": 1}]}"#, r#"{"state.put": ["s", "gone", 1]}"#, SHOUT];
    let result = run(script, PATIENT, &lines).remove(0);
    assert!(result.starts_with(r#"{"answer":[true,[{"a":1,"b":2},2,true]]"#), "{result}");
}

#[test]
fn caught_errors_are_text() {
    for catch in ["pcall(decimal, 'x')", "xpcall(decimal, function(problem) return problem end, 'x')"] {
        let result = message(&format!("local _, problem = {catch} return false, 'caught: ' .. problem"), "{}");
        assert!(
            result.contains("caught: ") && result.contains("is not a decimal") && !result.contains("traceback"),
            "{result}"
        );
    }
}
