//! Documents as the content of a shared topic.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tickwire_state::{
    Accepted, DocumentChange, DocumentPart, DocumentRefusal, SharedDocument, UnsavedDocument, WholeDocument,
};
use tickwire_store::StoreStamp;

use super::{sent::SentEdits, wire};
use crate::replication::{Content, Job, Row, SharedKind};

/// After this time without a change, a document is compacted, and changes for slow clients are forgotten.
const IDLE: Duration = Duration::from_secs(5);

/// The key suffixes of a document's rows: one for the compacted part, and a prefix for each later update.
const COMPACTED: &[u8] = b"c";
const UPDATE: u8 = b'u';

impl Content for SharedDocument {
    type Sent = SentEdits;
    type Unsaved = UnsavedDocument;

    const KIND: SharedKind = SharedKind::Document;
    const ROWS: &'static [u8] = b"doc/";

    fn memory(&self) -> usize {
        Self::memory(self)
    }

    fn is_due(&self, _: i64) -> bool {
        false
    }

    fn expire(&mut self, accepted: Accepted, is_alive: Option<&dyn Fn((u64, u64)) -> bool>) -> bool {
        is_alive.is_some_and(|is_alive| self.drop_lost(is_alive, accepted))
    }

    fn clear(&mut self, accepted: Accepted) -> bool {
        Self::clear(self, accepted)
    }

    fn job(&mut self, idle: Duration, now: Instant) -> Option<Job<Self>> {
        self.expire_cursors(now);
        let is_idle = idle >= IDLE;
        if is_idle {
            self.rest();
        }
        let snapshot = self.needs_compaction(is_idle).then(|| self.document().snapshot())?;
        Some(Box::new(move || {
            let compacted = snapshot.compact();
            Box::new(move |document: &mut Self| {
                // If the document was replaced in the meantime, the result is simply discarded.
                document.document_mut().replace(compacted);
            })
        }))
    }

    fn found_in_store(&mut self, rows: &[Bytes]) {
        Self::found_in_store(self, rows.iter().filter_map(|key| position_of(key)));
    }

    fn take_unsaved(&mut self, after: u64) -> UnsavedDocument {
        Self::take_unsaved(self, after == 0)
    }

    fn encode_unsaved(unsaved: &UnsavedDocument, stamp: StoreStamp) -> Vec<Row> {
        let update_key = |seq: u64| [&[UPDATE][..], &seq.to_be_bytes()].concat().into();
        let row = |key, value| Row { key, stamp, value };
        let compacted = unsaved.compacted.iter();
        let compacted =
            compacted.map(|(seq, bytes)| row(COMPACTED.into(), Some([&seq.to_be_bytes()[..], bytes].concat().into())));
        let outdated = unsaved.outdated.iter().map(|seq| row(update_key(*seq), None));
        let updates = unsaved.updates.iter().map(|(seq, bytes)| row(update_key(*seq), Some(bytes.clone())));
        compacted.chain(outdated).chain(updates).collect()
    }

    fn decode_rows(rows: Vec<(Bytes, Bytes)>) -> Option<DocumentPart> {
        let mut whole = WholeDocument { compacted: (0, Bytes::from_static(&[0, 0])), ..WholeDocument::default() };
        for (key, value) in rows {
            if key == COMPACTED {
                let seq = u64::from_be_bytes(*value.first_chunk()?);
                whole.compacted = (seq, value.slice(size_of::<u64>()..));
            } else {
                whole.updates.push((position_of(&key)?, value));
            }
        }
        let compacted_seq = whole.compacted.0;
        whole.updates.retain(|(seq, _)| *seq > compacted_seq);
        whole.updates.sort_unstable_by_key(|(seq, _)| *seq);
        Some(DocumentPart { whole: Some(whole), recent: Vec::new() })
    }

    fn encode_change(change: &DocumentChange) -> Bytes {
        wire::encode_change(change)
    }

    fn decode_change(bytes: Bytes) -> Option<DocumentChange> {
        wire::decode_change(bytes)
    }

    fn encode_part(part: &DocumentPart) -> Bytes {
        wire::encode_part(part)
    }

    fn decode_part(bytes: Bytes) -> Option<DocumentPart> {
        wire::decode_part(bytes)
    }

    fn encode_refusal(refusal: &DocumentRefusal) -> Bytes {
        wire::encode_refusal(refusal)
    }

    fn decode_refusal(bytes: Bytes) -> Option<DocumentRefusal> {
        wire::decode_refusal(bytes)
    }
}

/// The position in the key of an update's row.
fn position_of(key: &[u8]) -> Option<u64> {
    let seq = key.strip_prefix(&[UPDATE])?;
    Some(u64::from_be_bytes(seq.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, sync::Arc};

    use tickwire_state::{Edit, Fold as _, Writer};
    use tickwire_yjs::Update;

    use super::*;

    /// The rows of one document.
    #[derive(Default)]
    struct Rows(BTreeMap<Bytes, Bytes>);

    impl Rows {
        fn save(&mut self, document: &mut SharedDocument, after: u64) {
            let unsaved = Content::take_unsaved(document, after);
            for Row { key, value, .. } in SharedDocument::encode_unsaved(&unsaved, StoreStamp::MAX) {
                match value {
                    Some(value) => self.0.insert(key, value),
                    None => self.0.remove(&key),
                };
            }
        }

        fn load(&self) -> SharedDocument {
            let rows: Vec<_> = self.0.iter().map(|(key, value)| (key.clone(), value.clone())).collect();
            let keys: Vec<_> = self.0.keys().cloned().collect();
            let mut document = SharedDocument::default();
            document.receive(SharedDocument::decode_rows(rows).unwrap(), true, 9, Instant::now());
            Content::found_in_store(&mut document, &keys);
            document
        }
    }

    /// Inserts a letter as another client of Yjs.
    fn write(document: &mut SharedDocument, client: u8) {
        let update =
            Update::check([&[1, 1, client, 0, 4, 1, 1, b't', 1, b'a' + client, 0][..]].concat().into()).unwrap();
        let writer = Arc::new(Writer { node: (1, 1), channel: 1, user: None });
        let seq = u64::from(client);
        let accepted = Accepted { seq, at_us: i64::from(client), node: 1, now: Instant::now() };
        let change = DocumentChange { edit: Edit::Update(update), writer, bytes_max: 1 << 20 };
        assert_eq!(document.apply(&change, accepted), Ok(true));
    }

    fn clients(document: &SharedDocument) -> Vec<u64> {
        let mut clients: Vec<_> = document.document().state_vector().iter().map(|(client, _)| client).collect();
        clients.sort_unstable();
        clients
    }

    fn compact(document: &mut SharedDocument) {
        let compacted = document.document().snapshot().compact();
        assert!(document.document_mut().replace(compacted));
    }

    #[test]
    fn saved_document_is_complete_after_each_save() {
        let (mut document, mut rows) = (SharedDocument::default(), Rows::default());
        write(&mut document, 1);
        rows.save(&mut document, 0);
        assert_eq!(clients(&rows.load()), [1]);
        // A document is compacted after a pause, and the next change saves the compacted part.
        compact(&mut document);
        write(&mut document, 2);
        rows.save(&mut document, 1);
        assert_eq!((clients(&rows.load()), rows.0.len()), (vec![1, 2], 2));
        let mut restarted = rows.load();
        write(&mut restarted, 3);
        compact(&mut restarted);
        write(&mut restarted, 4);
        rows.save(&mut restarted, 3);
        assert_eq!((clients(&rows.load()), rows.0.len()), (vec![1, 2, 3, 4], 2));
    }

    #[test]
    fn removed_document_leaves_no_updates_in_the_store() {
        let (mut document, mut rows) = (SharedDocument::default(), Rows::default());
        write(&mut document, 1);
        write(&mut document, 2);
        rows.save(&mut document, 0);
        document.clear(Accepted { seq: 3, at_us: 3, node: 1, now: Instant::now() });
        rows.save(&mut document, 2);
        assert_eq!(rows.0.keys().collect::<Vec<_>>(), [COMPACTED]);
    }
}
