//! Records as the content of a shared topic.

use std::sync::Arc;

use bytes::Bytes;
use tickwire_state::{Accepted, Change, Key, Record, Records, RecordsPart, Refusal, Version};
use tickwire_store::StoreStamp;

use super::{sent::SentChanges, wire};
use crate::replication::{Content, Row, SharedKind};

impl Content for Records {
    type Sent = SentChanges;

    fn memory(&self) -> usize {
        self.bytes()
    }

    fn is_due(&self, now_us: i64) -> bool {
        self.next_expiry_us().is_some_and(|at| at <= now_us)
    }

    fn expire(&mut self, accepted: Accepted, is_alive: Option<&dyn Fn((u64, u64)) -> bool>) -> bool {
        let is_expired = Self::expire(self, accepted);
        is_alive.is_some_and(|is_alive| self.drop_lost(is_alive, accepted)) || is_expired
    }

    fn clear(&mut self, accepted: Accepted) -> bool {
        Self::clear(self, accepted)
    }

    const ROWS: &'static [u8] = b"state/";

    type Unsaved = RecordsPart;

    const KIND: SharedKind = SharedKind::State;

    fn take_unsaved(&mut self, after: u64) -> RecordsPart {
        self.unsaved_records(after)
    }

    /// Each row is saved with its record's version, so that a former leader cannot overwrite a later one.
    fn encode_unsaved(part: &RecordsPart, _: StoreStamp) -> Vec<Row> {
        let row = |(key, record): &(Key, Arc<Record>)| {
            let Version { at_us, node } = record.version;
            let stamp = StoreStamp { clock: at_us.unsigned_abs(), incarnation: 0, node, seq: record.seq };
            let value = record.is_live().then(|| wire::encode_record(key, record));
            Row { key: Bytes::copy_from_slice(key.as_bytes()), stamp, value }
        };
        part.records.iter().map(row).collect()
    }

    fn decode_rows(rows: Vec<(Bytes, Bytes)>) -> Option<RecordsPart> {
        let mut records: Vec<_> =
            rows.into_iter().map(|(_, value)| wire::decode_record(value)).collect::<Option<_>>()?;
        records.sort_unstable_by_key(|(_, record)| record.seq);
        // The store does not keep dropped records, so all of them count as forgotten.
        Some(RecordsPart { records, forgotten: u64::MAX })
    }

    fn encode_change(change: &Change) -> Bytes {
        wire::encode_change(change)
    }

    fn decode_change(bytes: Bytes) -> Option<Change> {
        wire::decode_change(bytes)
    }

    fn encode_part(part: &RecordsPart) -> Bytes {
        wire::encode_records(part)
    }

    fn decode_part(bytes: Bytes) -> Option<RecordsPart> {
        wire::decode_records(bytes)
    }

    fn encode_refusal(refusal: &Refusal) -> Bytes {
        wire::encode_refusal(refusal)
    }

    fn decode_refusal(bytes: Bytes) -> Option<Refusal> {
        wire::decode_refusal(bytes)
    }
}
