//! `tickwire store import` with input that is not an export.

use std::{
    io::{self, BufReader, Read as _},
    path::Path,
};

use serde_json::json;
use tickwire_storage::stored_data::verify_export;
use tickwire_tests::{binary, command, soon};

/// The error for an input that begins with `head` and never ends, and the number of bytes that were read.
fn refusal(head: &[u8], filling: u8) -> (String, u64) {
    let mut input = head.chain(io::repeat(filling)).take(u64::MAX);
    let error = verify_export(BufReader::new(&mut input)).unwrap_err();
    (error.to_string(), u64::MAX - input.limit())
}

#[test]
fn wrong_input_is_refused_after_its_beginning() {
    let inputs: [(&[u8], u8, &str); 7] = [
        (b"", 0, "line 1: not an entry"),
        (b"", b' ', "line 1: not an entry"),
        (br#"[{"key":"a","value":""#, b'a', "line 1: not an entry"),
        (br#"{"data":{"value":""#, b'a', "line 1: not an entry"),
        (b"\n{\"key\":\"", b'a', "line 2: not an entry"),
        (b"\x1f\x8b\x08", 0xff, "gzip"),
        (b"\xff\xfe{\0", b'\n', "UTF-16"),
    ];
    for (head, filling, expected) in inputs {
        let (message, read) = refusal(head, filling);
        assert!(message.contains(expected) && read <= 64 << 10, "{message} after {read} bytes");
    }
}

#[test]
fn endless_value_is_refused_at_the_limit() {
    let (message, read) = refusal(br#"{"key":"a","value":""#, b'a');
    assert!(message.contains("longer than 130 MiB") && read < 131 << 20, "{message}");
}

#[test]
fn message_repeats_little_of_the_input_and_no_control_characters() {
    let long = "\x1b[2J".repeat(1000);
    for line in [json!(long), json!({"key": "a", "stamp": long, "value": ""})] {
        let message = verify_export(line.to_string().as_bytes()).unwrap_err().to_string();
        assert!(message.len() < 400 && !message.contains('\x1b'), "{message}");
    }
}

#[tokio::test]
async fn long_values_and_the_habits_of_editors_are_accepted() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup.jsonl");
    let line = |key: &str, value: &str| format!(r#"{{"key": "{key}", "stamp": "1.2.3.4", "value": "{value}"}}"#);
    std::fs::write(&file, format!("\u{feff}{}\r\n\r\n{}", line("a", "AAAA"), line("b", &"AAAA".repeat(100_000))))
        .unwrap();
    let (code, message) = import(&folder.path().join("state"), &file).await;
    assert!(code == Some(0) && message.contains("2 values stored"), "{message}");
}

/// Imports a file with at most 256 MiB of memory. Returns the exit code and the message.
async fn import(store: &Path, file: &Path) -> (Option<i32>, String) {
    let mut shell = command("sh");
    shell.args(["-c", r#"ulimit -d 262144 && exec "$@""#, "sh"]).arg(binary()).args(["store", "import"]).arg(file);
    shell.args(["--set", "store.kind=embedded", "--set", &format!("store.path={}", store.display())]);
    let output = soon("the import ends", shell.output()).await.unwrap();
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

async fn refused_import(store: &Path, file: &Path) -> String {
    let (code, message) = import(store, file).await;
    assert_eq!(code, Some(1), "{message}");
    message
}

#[tokio::test]
async fn import_of_a_wrong_file_names_the_cause_and_changes_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let store = folder.path().join("state");
    let file = folder.path().join("backup.jsonl");
    // The file has no blocks on the disk.
    std::fs::File::create(&file).unwrap().set_len(4 << 30).unwrap();
    let message = refused_import(&store, &file).await;
    assert!(message.contains("backup.jsonl: line 1: not an entry"), "{message}");

    let entry = |number| format!("{}\n", json!({"key": format!("k/{number}"), "stamp": "1.1.1.1", "value": ""}));
    std::fs::write(&file, (0..6_000).map(entry).collect::<String>() + "{\"key\":\"k/cut").unwrap();
    let message = refused_import(&store, &file).await;
    assert!(message.contains("line 6001: EOF while parsing"), "{message}");
    assert!(!store.exists());

    let message = refused_import(&store, folder.path()).await;
    assert!(message.contains("Is a directory") && !message.contains("standard output"), "{message}");
}
