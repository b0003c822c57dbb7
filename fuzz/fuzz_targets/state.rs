//! Changes of shared states: reading and applying them needs little memory, and a client that follows the changes has the same state as the server.
#![no_main]

use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use serde_json::{Map, Value};
use tickwire_channels::json::canonical;
use tickwire_fuzz::peak_of;
use tickwire_state::{Accepted, Change, ChangeRequest, Fold as _, KeyRule, Limits, Operation, Records, Writer};

const LIMITS: Limits = Limits { record_bytes: 64 << 10, records: 10_000, bytes: 4 << 20 };

fuzz_target!(|data: &[u8]| {
    let mut records = Records::default();
    let mut client = Map::new();
    let writer = Arc::new(Writer { node: (1, 1), channel: 1, user: None });
    for (seq, line) in (1..).zip(data.split(|byte| *byte == b'\n')) {
        // The server checks the payload of a message before the channel gets it.
        let Ok(json) = canonical(&Bytes::copy_from_slice(line)) else { continue };
        let accepted = Accepted { seq, at_us: 0, node: 1, now: Instant::now() };
        let (applied, peak) = peak_of(|| {
            let request = ChangeRequest::read(&json).ok()?;
            let rule = KeyRule { is_owned: seq % 2 == 0, ends_with_writer: seq % 3 == 0, ttl: None };
            let operation = |(key, action)| Operation { key, action, rule };
            let operations = request.operations.into_iter().map(operation).collect();
            let writer = Some(Arc::clone(&writer));
            records
                .apply(
                    &Change {
                        operations,
                        conditions: request.conditions,
                        epoch: request.epoch,
                        writer,
                        limits: LIMITS,
                    },
                    accepted,
                )
                .ok()
        });
        assert!(peak <= 8 * 1024 + 64 * json.len(), "{peak} bytes for a change of {} bytes", json.len());
        if applied == Some(true) {
            let mut changes = b"{".to_vec();
            assert!(records.write_changes(seq - 1, &mut changes));
            changes.push(b'}');
            apply(&mut client, &serde_json::from_slice(&changes).expect("changes are JSON"));
        }
    }
    let mut state = Vec::new();
    records.write_state(&mut state);
    let state: Value = serde_json::from_slice(&state).expect("the state is JSON");
    assert_eq!(state, Value::Object(client));
});

/// Applies a change as a client does.
fn apply(state: &mut Map<String, Value>, change: &Value) {
    for key in change["drop"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        state.remove(key);
    }
    state.extend(change["put"].as_object().cloned().unwrap_or_default());
    for (key, fields) in change["patch"].as_object().into_iter().flatten() {
        let Some(Value::Object(record)) = state.get_mut(key) else { panic!("{key} has no fields") };
        for (name, value) in fields.as_object().into_iter().flatten() {
            match value {
                Value::Null => drop(record.remove(name)),
                value => drop(record.insert(name.clone(), value.clone())),
            }
        }
    }
}
