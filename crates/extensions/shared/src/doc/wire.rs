//! Converts changes of documents to protobuf and back.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use tickwire_proto::mesh::{v1 as pb, v1::document_change};
use tickwire_state::{DocumentChange, DocumentPart, DocumentRefusal, Edit, RecordedEdit, WholeDocument, Writer};
use tickwire_yjs::Update;

use crate::state::{writer_from_wire, writer_to_wire};

pub(super) fn encode_change(change: &DocumentChange) -> Bytes {
    let change =
        pb::DocumentChange { bytes_max: change.bytes_max as u64, ..edit_to_wire(&change.edit, &change.writer) };
    change.encode_to_vec().into()
}

pub(super) fn decode_change(bytes: Bytes) -> Option<DocumentChange> {
    let change = pb::DocumentChange::decode(bytes).ok()?;
    let bytes_max = usize::try_from(change.bytes_max).unwrap_or(usize::MAX);
    let (edit, writer) = edit_from_wire(change)?;
    Some(DocumentChange { edit, writer, bytes_max })
}

pub(super) fn encode_part(part: &DocumentPart) -> Bytes {
    use pb::document_part::{Cursors, Update};
    let whole = part.whole.as_ref();
    let update = |(seq, update): &(u64, Bytes)| Update { seq: *seq, update: update.clone() };
    let cursors =
        |(writer, state): &(Arc<Writer>, Bytes)| Cursors { writer: Some(writer_to_wire(writer)), state: state.clone() };
    let recent =
        |change: &RecordedEdit| pb::DocumentChange { seq: change.seq, ..edit_to_wire(&change.edit, &change.writer) };
    let part = pb::DocumentPart {
        is_whole: whole.is_some(),
        compacted: whole.map(|whole| update(&whole.compacted)),
        updates: whole.iter().flat_map(|whole| &whole.updates).map(update).collect(),
        cursors: whole.iter().flat_map(|whole| &whole.cursors).map(cursors).collect(),
        recent: part.recent.iter().map(recent).collect(),
    };
    part.encode_to_vec().into()
}

pub(super) fn decode_part(bytes: Bytes) -> Option<DocumentPart> {
    use pb::document_part::{Cursors, Update};
    let part = pb::DocumentPart::decode(bytes).ok()?;
    let update = |Update { seq, update }: Update| (seq, update);
    let cursors = |Cursors { writer, state }: Cursors| Some((writer_from_wire(writer?), state));
    let whole = || {
        Some(WholeDocument {
            compacted: update(part.compacted?),
            updates: part.updates.into_iter().map(update).collect(),
            cursors: part.cursors.into_iter().map(cursors).collect::<Option<_>>()?,
        })
    };
    let whole = if part.is_whole { Some(whole()?) } else { None };
    let recent = part.recent.into_iter().map(|change| {
        let seq = change.seq;
        let (edit, writer) = edit_from_wire(change)?;
        Some(RecordedEdit { seq, edit, writer })
    });
    Some(DocumentPart { whole, recent: recent.collect::<Option<_>>()? })
}

pub(super) fn encode_refusal(refusal: &DocumentRefusal) -> Bytes {
    // The message must not be empty, because empty bytes mean that there was no refusal.
    let (code, message) = match refusal {
        DocumentRefusal::Full => (String::new(), refusal.code().to_owned()),
        DocumentRefusal::Cursors(code, message) => (code.clone(), message.clone()),
    };
    pb::DocumentRefusal { code, message }.encode_to_vec().into()
}

pub(super) fn decode_refusal(bytes: Bytes) -> Option<DocumentRefusal> {
    let pb::DocumentRefusal { code, message } = pb::DocumentRefusal::decode(bytes).ok()?;
    Some(if code.is_empty() { DocumentRefusal::Full } else { DocumentRefusal::Cursors(code, message) })
}

fn edit_to_wire(edit: &Edit, writer: &Writer) -> pb::DocumentChange {
    use document_change::Edit as Wire;
    let edit = match edit {
        Edit::Update(update) => Wire::Update(update.bytes().clone()),
        Edit::Offline(update) => Wire::Offline(update.bytes().clone()),
        Edit::Cursors(update) => Wire::Cursors(update.clone()),
        Edit::Leave(update) => Wire::Leave(update.clone()),
    };
    pb::DocumentChange { edit: Some(edit), writer: Some(writer_to_wire(writer)), bytes_max: 0, seq: 0 }
}

fn edit_from_wire(change: pb::DocumentChange) -> Option<(Edit, Arc<Writer>)> {
    use document_change::Edit as Wire;
    // A document keeps its newest edits. A slice would keep the whole request in memory, with all other edits in it.
    let own = |bytes: Bytes| Bytes::copy_from_slice(&bytes);
    let edit = match change.edit? {
        Wire::Update(update) => Edit::Update(Update::check(own(update)).ok()?),
        Wire::Offline(update) => Edit::Offline(Update::check(own(update)).ok()?),
        Wire::Cursors(update) => Edit::Cursors(own(update)),
        Wire::Leave(update) => Edit::Leave(own(update)),
    };
    Some((edit, writer_from_wire(change.writer?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edits_of_another_node_do_not_keep_their_message() {
        let update = Update::check(Bytes::from_static(&[1, 1, 1, 0, 4, 1, 1, b't', 1, b'a', 0])).unwrap();
        let writer = Arc::new(Writer { node: (1, 1), channel: 1, user: None });
        let recent = vec![RecordedEdit { seq: 1, edit: Edit::Update(update), writer }];
        let message = encode_part(&DocumentPart { whole: None, recent });
        let part = decode_part(message.clone()).unwrap();
        assert!(message.is_unique() && part.recent.len() == 1);
    }
}
