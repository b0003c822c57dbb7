//! The entries of awareness updates.

use crate::{AwarenessError, CLOCK_MAX, json::is_json, read::Reader, write};

/// The state of a client that is gone.
pub(super) const GONE: &str = "null";

/// The state of one client.
#[derive(Debug, Clone, Copy)]
pub(super) struct Entry<'a> {
    pub(super) client: u64,
    pub(super) clock: u64,
    pub(super) json: &'a str,
}

/// How often a client has changed its state, as all others know it.
///
/// A client that reconnects after its removal sends the same clock again, and others would ignore it. So the number
/// that they get is increased from then on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Clock {
    pub(super) number: u64,
    /// How much higher `number` is than the clock in the client's own messages.
    pub(super) ahead: u64,
}

impl Clock {
    /// Whether an entry of the client is newer. A removal may have the same clock as the state.
    pub(super) fn is_followed_by(self, entry: &Entry<'_>) -> bool {
        let number = entry.clock + self.ahead;
        number > self.number || (number == self.number && entry.json == GONE)
    }
}

/// Reads an awareness update. Each state must be JSON of at most this length.
pub(super) fn decode(update: &[u8], state_bytes_max: usize) -> Result<Vec<Entry<'_>>, AwarenessError> {
    let mut reader = Reader(update);
    let count = reader.count(3)?;
    let mut entries = Vec::with_capacity(count);
    for _ in 0..count {
        let (client, clock, json) = (reader.var_uint()?, reader.var_uint()?, reader.var_str()?);
        if clock > u64::from(CLOCK_MAX) {
            return Err(AwarenessError::ClockTooLarge { client, clock });
        }
        if json.len() > state_bytes_max {
            return Err(AwarenessError::StateTooLarge { client, bytes: json.len(), max: state_bytes_max });
        }
        if !is_json(json) {
            return Err(AwarenessError::InvalidJson { client });
        }
        entries.push(Entry { client, clock, json });
    }
    Ok(entries)
}

pub(super) fn encode(entries: &[Entry<'_>]) -> Vec<u8> {
    let mut to = Vec::with_capacity(entries.iter().map(|entry| entry.json.len() + 16).sum());
    write::var_uint(&mut to, entries.len() as u64);
    for entry in entries {
        write::var_uint(&mut to, entry.client);
        write::var_uint(&mut to, entry.clock);
        write::var_bytes(&mut to, entry.json.as_bytes());
    }
    to
}
