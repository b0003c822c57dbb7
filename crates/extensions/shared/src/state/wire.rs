//! Converts changes and records to protobuf and back, for other nodes and for the store.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use prost::Message as _;
use tickwire_proto::mesh::{
    v1 as pb,
    v1::{state_change, state_refusal::Reason},
};
use tickwire_state::{
    Action, Change, Content, Field, Key, KeyRule, Limits, Operation, Record, RecordsPart, Refusal, Version, Writer,
};

pub(super) fn encode_change(change: &Change) -> Bytes {
    let operation = |Operation { key, action, rule }: &Operation| state_change::Operation {
        key: key.to_string(),
        action: Some(match action {
            Action::Put(content) => state_change::operation::Action::Put(content_to_wire(content)),
            Action::Patch(fields) => {
                let field = |(name, value): &(Arc<str>, Option<Arc<str>>)| pb::StateField {
                    name: name.to_string(),
                    value: value.as_deref().map(str::to_owned),
                    seq: 0,
                };
                state_change::operation::Action::Patch(pb::StatePatch { fields: fields.iter().map(field).collect() })
            }
            Action::Drop => state_change::operation::Action::Drop(true),
            Action::End => state_change::operation::Action::End(true),
        }),
        is_owned: rule.is_owned,
        ends_with_writer: rule.ends_with_writer,
        ttl_us: rule.ttl.map_or(0, |ttl| u64::try_from(ttl.as_micros()).unwrap_or(u64::MAX)),
    };
    let condition = |(key, seq): &(Key, u64)| state_change::Condition { key: key.to_string(), seq: *seq };
    let change = pb::StateChange {
        operations: change.operations.iter().map(operation).collect(),
        conditions: change.conditions.iter().map(condition).collect(),
        epoch: change.epoch.as_deref().unwrap_or_default().to_owned(),
        writer: change.writer.as_deref().map(writer_to_wire),
        record_bytes: change.limits.record_bytes as u64,
        records: change.limits.records as u64,
        bytes: change.limits.bytes as u64,
    };
    change.encode_to_vec().into()
}

pub(super) fn decode_change(bytes: Bytes) -> Option<Change> {
    let change = pb::StateChange::decode(bytes).ok()?;
    let operation = |operation: state_change::Operation| {
        use state_change::operation::Action as WireAction;
        let action = match operation.action? {
            WireAction::Put(content) => Action::Put(content_from_wire(content)),
            WireAction::Patch(patch) => {
                let field = |field: pb::StateField| (field.name.into(), field.value.map(Into::into));
                Action::Patch(patch.fields.into_iter().map(field).collect())
            }
            WireAction::Drop(_) => Action::Drop,
            WireAction::End(_) => Action::End,
        };
        let rule = KeyRule {
            is_owned: operation.is_owned,
            ends_with_writer: operation.ends_with_writer,
            ttl: (operation.ttl_us > 0).then(|| Duration::from_micros(operation.ttl_us)),
        };
        Some(Operation { key: operation.key.into(), action, rule })
    };
    let limit = |limit: u64| usize::try_from(limit).unwrap_or(usize::MAX);
    Some(Change {
        operations: change.operations.into_iter().map(operation).collect::<Option<_>>()?,
        conditions: change.conditions.into_iter().map(|condition| (condition.key.into(), condition.seq)).collect(),
        epoch: (!change.epoch.is_empty()).then(|| change.epoch.into()),
        writer: change.writer.map(writer_from_wire),
        limits: Limits {
            record_bytes: limit(change.record_bytes),
            records: limit(change.records),
            bytes: limit(change.bytes),
        },
    })
}

pub(super) fn encode_records(RecordsPart { records, forgotten }: &RecordsPart) -> Bytes {
    let records = records.iter().map(|(key, record)| record_to_wire(key, record)).collect();
    pb::StateRecords { records, forgotten: *forgotten }.encode_to_vec().into()
}

pub(super) fn decode_records(bytes: Bytes) -> Option<RecordsPart> {
    let pb::StateRecords { records, forgotten } = pb::StateRecords::decode(bytes).ok()?;
    Some(RecordsPart { records: records.into_iter().map(record_from_wire).collect(), forgotten })
}

/// A record for the store.
pub(super) fn encode_record(key: &Key, record: &Record) -> Bytes {
    record_to_wire(key, record).encode_to_vec().into()
}

/// Reads a record of the store.
pub(super) fn decode_record(bytes: Bytes) -> Option<(Key, Arc<Record>)> {
    Some(record_from_wire(pb::StateRecord::decode(bytes).ok()?))
}

pub(super) fn encode_refusal(refusal: &Refusal) -> Bytes {
    let refused = |reason: Reason, key: &str| pb::StateRefusal {
        reason: reason.into(),
        key: key.to_owned(),
        ..pb::StateRefusal::default()
    };
    let refusal = match refusal {
        Refusal::Conflict { key, record, seq } => pb::StateRefusal {
            record: record.as_deref().map(str::to_owned),
            seq: *seq,
            ..refused(Reason::Conflict, key)
        },
        Refusal::NotOwner(key) => refused(Reason::NotOwner, key),
        Refusal::RecordTooLarge(key) => refused(Reason::RecordTooLarge, key),
        Refusal::Full => refused(Reason::Full, ""),
    };
    refusal.encode_to_vec().into()
}

pub(super) fn decode_refusal(bytes: Bytes) -> Option<Refusal> {
    let refusal = pb::StateRefusal::decode(bytes).ok()?;
    let (reason, key) = (refusal.reason(), refusal.key.into());
    Some(match reason {
        Reason::Conflict => Refusal::Conflict { key, record: refusal.record.map(Into::into), seq: refusal.seq },
        Reason::NotOwner => Refusal::NotOwner(key),
        Reason::RecordTooLarge => Refusal::RecordTooLarge(key),
        Reason::Full => Refusal::Full,
        Reason::Unspecified => return None,
    })
}

fn record_to_wire(key: &Key, record: &Record) -> pb::StateRecord {
    pb::StateRecord {
        key: key.to_string(),
        content: Some(content_to_wire(&record.content)),
        seq: record.seq,
        put_seq: record.put_seq,
        at_us: record.version.at_us,
        node: record.version.node,
        owner: record.owner.as_deref().map(writer_to_wire),
        ends_with_owner: record.ends_with_owner,
        expires_us: record.expires_us,
    }
}

fn record_from_wire(record: pb::StateRecord) -> (Key, Arc<Record>) {
    let content = record.content.map_or(Content::Dropped, content_from_wire);
    let version = Version { at_us: record.at_us, node: record.node };
    let (owner, ends_with_owner) = (record.owner.map(writer_from_wire), record.ends_with_owner);
    let (seq, put_seq, expires_us) = (record.seq, record.put_seq, record.expires_us);
    (record.key.into(), Arc::new(Record { content, seq, put_seq, version, owner, ends_with_owner, expires_us }))
}

fn content_to_wire(content: &Content) -> pb::StateContent {
    let field = |Field { name, value, seq }: &Field| pb::StateField {
        name: name.to_string(),
        value: value.as_deref().map(str::to_owned),
        seq: *seq,
    };
    match content {
        Content::Dropped => pb::StateContent { dropped: true, ..pb::StateContent::default() },
        Content::Plain(json) => pb::StateContent { plain: Some(json.to_string()), ..pb::StateContent::default() },
        Content::Fields(fields) => {
            pb::StateContent { fields: fields.iter().map(field).collect(), ..pb::StateContent::default() }
        }
    }
}

fn content_from_wire(content: pb::StateContent) -> Content {
    let field =
        |field: pb::StateField| Field { name: field.name.into(), value: field.value.map(Into::into), seq: field.seq };
    match content.plain {
        _ if content.dropped => Content::Dropped,
        Some(json) => Content::Plain(json.into()),
        None => Content::Fields(content.fields.into_iter().map(field).collect()),
    }
}

pub(crate) fn writer_to_wire(writer: &Writer) -> pb::StateWriter {
    let Writer { node: (node, incarnation), channel, user } = writer;
    let user = user.as_deref().map(str::to_owned);
    pb::StateWriter { node: *node, incarnation: *incarnation, channel: *channel, user }
}

pub(crate) fn writer_from_wire(writer: pb::StateWriter) -> Arc<Writer> {
    let node = (writer.node, writer.incarnation);
    Arc::new(Writer { node, channel: writer.channel, user: writer.user.map(Into::into) })
}
