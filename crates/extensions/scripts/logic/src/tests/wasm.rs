//! Modules that are written by hand, most of them bad.

use super::*;

const DESCRIPTION: &str = r#"{"hooks":["message"],"states":["s"]}"#;

/// A module that describes itself, and runs `body` for other calls. `result` is at the address 1,000, and `$result`
/// returns it.
fn module(extra: &str, body: &str, result: &str) -> Vec<u8> {
    described_module(DESCRIPTION, extra, body, result)
}

fn described_module(description: &str, extra: &str, body: &str, result: &str) -> Vec<u8> {
    let text = format!(
        r#"(module {extra}
        (memory (export "memory") 1)
        (data (i32.const 0) {description:?})
        (data (i32.const 1000) {result:?})
        (func $result (result i64) (i64.const {}))
        (func (export "tw_alloc") (param i32) (result i32) (i32.const 4096))
        (func $call (export "tw_call") (param i32 i32) (result i64)
          (if (i32.eq (i32.load8_u (i32.const 4098)) (i32.const 100)) (then (return (i64.const {}))))
          {body}))"#,
        1_000 << 32 | result.len(),
        description.len(),
    );
    wat::parse_str(text).unwrap()
}

#[test]
fn module_reads_a_state_and_has_effects() {
    let import = r#"(import "env" "tw_read" (func $read (param i32 i32 i32 i32 i32 i32) (result i32)))"#;
    // The name of the state and the key are the "s" of "answer". The record replaces the 0.
    let body = "(drop (call $read (i32.const 1004) (i32.const 1) (i32.const 1004) (i32.const 1) (i32.const 1016) (i32.const 1))) (call $result)";
    let file = module(import, body, r#"{"answer":[true,0],"effects":[{"send":["ann",{"a":1}]}]}"#);
    let results = run(file, PATIENT, &[r#"{"state.put": ["s", "s", 7]}"#, SHOUT]);
    assert_eq!(results, [r#"{"answer":[true,7],"effects":[{"send":["ann",{"a":1}]}]}"#]);
}

#[test]
fn module_for_bytes_answers_and_commands_with_bytes() {
    let result = r#"{"answer":[true,{"base64":"MTI="}],"effects":[{"command":["valve",{"base64":"MTM="}]}]}"#;
    let call = SHOUT.replace("{}", r#"{"base64": "/w=="}"#);
    let file = described_module(r#"{"hooks":["message"],"payloads":"bytes"}"#, "", "(call $result)", result);
    assert_eq!(run(file, PATIENT, &[&call]), [r#"{"answer":[true,"12"],"effects":[{"command":["valve","13"]}]}"#]);
    assert_eq!(run(module("", "(call $result)", result), PATIENT, &[&call]), [result]);
}

#[test]
fn memory_may_exceed_its_limit_by_the_size_of_the_call() {
    let accepted = r#"{"answer":[true],"effects":[]}"#;
    let file = module("", "(drop (memory.grow (i32.const 1))) (call $result)", accepted);
    let large = SHOUT.replace("{}", &format!("{:?}", "x".repeat(40_000)));
    let results = run(file, Limits { memory_bytes: 100_000, ..PATIENT }, &[SHOUT, &large]);
    assert!(results[0].contains("logic.memory"), "{results:?}");
    assert_eq!(results[1], accepted);
}

#[test]
fn bad_calls_are_stopped() {
    let limits = Limits { call_time: Duration::from_millis(30), ..PATIENT };
    for (body, result, expected) in [
        ("(loop (br 0)) (call $result)", "", "logic.call_time"),
        (
            "(loop (memory.fill (i32.const 5000) (i32.const 1) (i32.const 60000)) (br 0)) (call $result)",
            "",
            "logic.call_time",
        ),
        ("(drop (memory.grow (i32.const 1000))) (call $result)", "", "logic.memory"),
        ("(i64.add (call $call (i32.const 0) (i32.const 0)) (i64.const 1))", "", "stack"),
        ("(unreachable)", "", "unreachable"),
        ("(i64.const -1)", "", "outside of the memory"),
        ("(call $result)", "[", "the result of tw_call is not"),
        ("(call $result)", r#"{"error":"no"}"#, "s: no"),
        ("(call $result)", r#"{"answer":[true],"effects":[{"exit":[]}]}"#, "is not an effect"),
    ] {
        let results = run(module("", body, result), limits, &[SHOUT]);
        assert!(results[0].starts_with(r#"{"error":"#) && results[0].contains(expected), "{body}: {results:?}");
    }
}

#[test]
fn bad_modules_are_refused_with_their_cause() {
    let good = module("", "(call $result)", "");
    assert!(refusal(&good[..good.len() / 2]).contains("not a valid WebAssembly module"));
    for (text, expected) in [
        (r#"(module (import "wasi_snapshot_preview1" "fd_write" (func)))"#, "scripts have no WASI"),
        (r#"(module (import "env" "open" (func)))"#, "imports env.open"),
        ("(module)", "must export its memory"),
        (r#"(module (memory (export "memory") 1))"#, "must export tw_alloc"),
        (r#"(module (memory (export "memory") 65536))"#, "logic.memory"),
        ("(module (table 100000000 funcref))", "s: "),
        ("(module (func $f (loop (br 0))) (start $f))", "the start has used more"),
    ] {
        let refused = refusal(wat::parse_str(text).unwrap());
        assert!(refused.contains(expected), "{text}: {refused}");
    }
}
