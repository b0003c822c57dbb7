//! The protobuf messages that this crate exchanges with other nodes.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use tickwire_proto::mesh::v1::{self as pb, presence_message::Body};
use tickwire_pubsub::Topic;

use crate::{
    Entry,
    entry::Origin,
    replica::{Digest, Slice, SyncCursor},
};

/// The reason why a peer's message is invalid.
#[derive(Debug, thiserror::Error)]
pub enum BadMessage {
    /// The bytes are not a presence message.
    #[error("malformed presence message from another node: {0}")]
    Malformed(#[from] prost::DecodeError),
    /// A value is out of range.
    #[error("invalid presence message from another node: field `{0}` is out of range")]
    Field(&'static str),
}

/// A message between nodes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Message {
    Slice(Slice),
    Cursor(SyncCursor),
}

pub(crate) fn encode_slice(slice: &Slice) -> Bytes {
    let text = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    let entries = slice.entries.iter().map(|entry| pb::PresenceEntry {
        version: entry.version,
        topic: text(&entry.topic),
        key: text(&entry.key),
        meta: text(&entry.meta),
        previous: entry.previous,
    });
    encode(Body::Slice(pb::PresenceSlice {
        after: slice.after,
        version: slice.version,
        entries: entries.collect(),
        gone: slice.removed.clone(),
        removals: slice.removals,
        anew: slice.is_resync,
        digest: slice.digest.map(|Digest { entries, squares }| pb::PresenceDigest { entries, squares }),
    }))
}

pub(crate) fn encode_cursor(SyncCursor { entries, removals }: SyncCursor) -> Bytes {
    encode(Body::Heard(pb::PresenceHeard { entries, removals }))
}

fn encode(body: Body) -> Bytes {
    pb::PresenceMessage { body: Some(body) }.encode_to_vec().into()
}

/// Decodes a message of the node with this origin. `None` if it is of a kind that only later versions know.
pub(crate) fn decode(bytes: &Bytes, origin: Origin) -> Result<Option<Message>, BadMessage> {
    Ok(match pb::PresenceMessage::decode(bytes.clone())?.body {
        Some(Body::Slice(slice)) => Some(Message::Slice(slice_from_wire(slice, origin)?)),
        Some(Body::Heard(pb::PresenceHeard { entries, removals })) => {
            Some(Message::Cursor(SyncCursor { entries, removals }))
        }
        None => None,
    })
}

fn slice_from_wire(slice: pb::PresenceSlice, origin: Origin) -> Result<Slice, BadMessage> {
    let pb::PresenceSlice { after, version, entries, gone: removed, removals, anew: is_resync, digest } = slice;
    let entries: Vec<_> =
        entries.iter().map(|entry| entry_from_wire(entry, origin)).collect::<Result<_, BadMessage>>()?;
    let versions = || entries.iter().map(|entry| entry.version);
    let in_order = versions().is_sorted_by(|left, right| left < right);
    if !in_order || versions().next().is_some_and(|first| first <= after) || versions().next_back() > Some(version) {
        return Err(BadMessage::Field("entries.version"));
    }
    let digest = digest.map(|pb::PresenceDigest { entries, squares }| Digest { entries, squares });
    Ok(Slice { after, version, entries, removed, removals, is_resync, digest })
}

fn entry_from_wire(entry: &pb::PresenceEntry, origin: Origin) -> Result<Arc<Entry>, BadMessage> {
    let text = |bytes, field| std::str::from_utf8(bytes).map_err(|_| BadMessage::Field(field));
    let topic = Topic::new(text(&entry.topic, "topic")?).map_err(|_| BadMessage::Field("topic"))?;
    let (key, meta) = (text(&entry.key, "key")?, text(&entry.meta, "meta")?);
    if !(meta.starts_with('{') && meta.ends_with('}')) {
        return Err(BadMessage::Field("meta"));
    }
    let (version, previous) = (entry.version, entry.previous);
    Ok(Arc::new(Entry { topic, key: key.into(), meta: meta.into(), origin, version, previous }))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tickwire_pubsub::NodeId;

    use super::*;

    fn origin() -> Origin {
        Origin::of(&NodeId::new("a", 1))
    }

    fn slice() -> Slice {
        let entry = |version, previous| {
            let (topic, key, meta) = (Topic::new("lobby").unwrap(), "anna".into(), r#"{"a":1}"#.into());
            Arc::new(Entry { topic, key, meta, origin: origin(), version, previous })
        };
        let (entries, digest) = (vec![entry(3, 0), entry(5, 2)], Some(Digest { entries: 2, squares: 34 }));
        Slice { after: 2, version: 6, entries, removed: vec![1, 2], removals: 6, is_resync: true, digest }
    }

    /// Nodes of the previous and of the next version must be able to read these bytes.
    #[test]
    fn encoding_is_stable_across_versions() {
        let hex = |bytes: Bytes| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let entry = "080312056c6f6262791a04616e6e6122077b2261223a317d";
        assert_eq!(hex(encode_cursor(SyncCursor { entries: 300, removals: 7 })), "120508ac021007");
        let expected = [
            "0a4f080210061a18",
            entry,
            "1a1a0805",
            &entry[4..],
            "2802",
            "22020102",
            "28063001",
            "3a0b0802112200000000000000",
        ];
        assert_eq!(hex(encode_slice(&slice())), expected.concat());
    }

    #[test]
    fn messages_round_trip_and_unknown_ones_are_ignored() {
        let read = |bytes: &[u8]| decode(&Bytes::copy_from_slice(bytes), origin());
        assert_eq!(decode(&encode_slice(&slice()), origin()).unwrap(), Some(Message::Slice(slice())));
        // A message with the unknown body 9, and one with the unknown field 99.
        assert_eq!(read(b"\x4a\x01x").unwrap(), None);
        let cursor = Message::Cursor(SyncCursor { entries: 1, removals: 2 });
        assert_eq!(read(b"\x12\x07\x08\x01\x10\x02\x98\x06\x05").unwrap(), Some(cursor));
    }

    #[test]
    fn inconsistent_slice_is_rejected() {
        let refused = |change: fn(&mut Slice)| {
            let mut slice = slice();
            change(&mut slice);
            decode(&encode_slice(&slice), origin()).unwrap_err().to_string()
        };
        assert!(refused(|slice| slice.entries.reverse()).contains("entries.version"));
        assert!(refused(|slice| slice.after = 3).contains("entries.version"));
        assert!(refused(|slice| slice.version = 4).contains("entries.version"));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = decode(&bytes.into(), origin());
        }
    }
}
