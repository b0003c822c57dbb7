//! Lets the tests of upgrades run a node that saves its values as a later version could.

use std::sync::OnceLock;

use bytes::Bytes;

static ADDED_FIELD: OnceLock<&'static [u8]> = OnceLock::new();

/// From now on, this process adds an encoded protobuf field to each value that it stores.
pub fn add_field(field: &'static [u8]) {
    ADDED_FIELD.get_or_init(|| field);
}

pub(crate) fn with_added_field(value: Bytes) -> Bytes {
    match ADDED_FIELD.get() {
        Some(field) => [&*value, field].concat().into(),
        None => value,
    }
}
