//! The answers that clients got from a release. They are saved beside its data.

use std::{fs, path::Path};

use serde_json::Value;
use tickwire_tests::eventually_or;

pub(super) const FILE: &str = "seen.json";

pub(super) fn save(folder: &Path, seen: &Value) {
    fs::write(folder.join(FILE), format!("{seen}\n")).unwrap();
}

pub(super) fn load(folder: &Path) -> Value {
    serde_json::from_slice(&fs::read(folder.join(FILE)).unwrap()).unwrap()
}

#[track_caller]
pub(super) fn assert_same(present: &Value, seen: &Value) {
    assert!(!seen.is_null(), "{FILE} lacks this answer");
    assert_eq!(without_new_fields(present, seen), *seen);
}

/// For data that returns after the node is ready.
pub(super) async fn eventually_same(read: impl AsyncFn() -> Value, seen: &Value) {
    eventually_or(async || without_new_fields(&read().await, seen) == *seen).await;
    assert_same(&read().await, seen);
}

/// Later versions may add fields to their answers.
fn without_new_fields(present: &Value, seen: &Value) -> Value {
    match (present, seen) {
        (Value::Object(_), Value::Object(fields)) => {
            fields.iter().map(|(name, field)| (name, without_new_fields(&present[name], field))).collect()
        }
        (Value::Array(items), Value::Array(_)) => {
            items.iter().enumerate().map(|(index, item)| without_new_fields(item, &seen[index])).collect()
        }
        _ => present.clone(),
    }
}
