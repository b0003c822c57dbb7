//! Packs the changes of a commit into few arguments of a script.
//!
//! A commit must be one call, because only a call is atomic. Serverless caches refuse calls with more than 3,999 arguments.

use redis::Cmd;

use crate::StoreStamp;

/// An argument ends after the change with which it reaches this size. Redis refuses arguments of more than 512 MB.
const ARGUMENT_BYTES: usize = 1 << 20;

/// The change of one key.
pub(super) struct PackedChange<'a> {
    pub(super) key: &'a [u8],
    /// Nothing changes if the stored value is newer than this.
    pub(super) newest_replaced: StoreStamp,
    /// The new value with its stamp. Without one, the key is deleted.
    pub(super) put: Option<(StoreStamp, &'a [u8])>,
    /// The text of a cached value.
    pub(super) text: &'a [u8],
}

/// Adds changes to a call, as `each_change` of the scripts reads them.
pub(super) fn add_changes<'a>(command: &mut Cmd, changes: impl Iterator<Item = PackedChange<'a>>) {
    let mut argument = Vec::new();
    for PackedChange { key, newest_replaced, put, text } in changes {
        add_field(&mut argument, &[key]);
        add_field(&mut argument, &[&newest_replaced.to_bytes()]);
        match put {
            Some((stamp, value)) => add_field(&mut argument, &[&stamp.to_bytes(), value]),
            None => add_field(&mut argument, &[]),
        }
        add_field(&mut argument, &[text]);
        if argument.len() >= ARGUMENT_BYTES {
            command.arg(argument.as_slice());
            argument.clear();
        }
    }
    command.arg(argument.as_slice());
}

/// Writes the length of a field, and then its parts.
fn add_field(argument: &mut Vec<u8>, parts: &[&[u8]]) {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    // The server refuses a longer field before the script reads its length.
    argument.extend(u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    parts.iter().for_each(|part| argument.extend_from_slice(part));
}
