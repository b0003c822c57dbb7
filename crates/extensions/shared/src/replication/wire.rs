//! Converts the messages of shared topics to protobuf and back. Messages that cannot be read decode to `None`.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Lane, Stamp, Topic, requests,
    requests::write_message,
    wire::{stamp_from_wire, stamp_to_wire},
};
use tickwire_state::{Answer, ChangeId, Numbering, Request, Submission, Update};

use super::{Content, SharedKind};

/// A request to the copy of a shared topic on another node.
#[derive(Debug)]
pub struct SharedRequest {
    pub(super) kind: SharedKind,
    pub(super) topic: Topic,
    /// The result of [`encode_request`].
    pub(super) message: Bytes,
    /// Whether the request or its response can be as large as the whole topic.
    pub(super) has_copy: bool,
}

impl requests::Request for SharedRequest {
    type Answer = Bytes;
    const NUMBER: u32 = 16;
    const ANSWER_NUMBER: u32 = 15;

    /// Copies of large topics must not delay the changes of clients.
    fn lane(&self) -> Lane {
        if self.has_copy { Lane::Bulk } else { Lane::Ingest }
    }

    fn encode(&self, body: &mut BytesMut) {
        let kind = match self.kind {
            SharedKind::State => pb::server_shared_request::Kind::State,
            SharedKind::Document => pb::server_shared_request::Kind::Document,
        };
        let message = self.message.clone();
        write_message(&pb::ServerSharedRequest { topic: self.topic.to_string(), message, kind: kind.into() }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let request = pb::ServerSharedRequest::decode(body).ok()?;
        let kind = match request.kind() {
            pb::server_shared_request::Kind::State => SharedKind::State,
            pb::server_shared_request::Kind::Document => SharedKind::Document,
        };
        Some(Self { kind, topic: Topic::new(&request.topic).ok()?, message: request.message, has_copy: false })
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        body.extend_from_slice(answer);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        Some(body)
    }
}

pub(super) fn encode_request<C: Content>(request: &Request<C>) -> Bytes {
    use pb::shared_message::Body;
    let body = match request {
        Request::Apply(changes) => {
            let change = |submission: &Submission<C>| pb::shared_apply::Change {
                id: id_to_wire(submission.id),
                change: C::encode_change(&submission.change),
            };
            Body::Apply(pb::SharedApply { changes: changes.iter().map(change).collect() })
        }
        Request::Follow { have, has_clients } => {
            Body::Follow(pb::SharedFollow { have: Some(stamp_to_wire(*have)), has_clients: *has_clients })
        }
        Request::Update(update) => Body::Update(update_to_wire(update)),
        Request::Read(Numbering { last, past }) => {
            let past = past.iter().copied().map(stamp_to_wire).collect();
            Body::Read(pb::SharedRead { last: Some(stamp_to_wire(*last)), past })
        }
    };
    pb::SharedMessage { body: Some(body) }.encode_to_vec().into()
}

pub(super) fn decode_request<C: Content>(bytes: Bytes) -> Option<Request<C>> {
    use pb::shared_message::Body;
    Some(match pb::SharedMessage::decode(bytes).ok()?.body? {
        Body::Apply(apply) => {
            let change = |change: pb::shared_apply::Change| {
                let id = id_from_wire(&change.id)?;
                Some(Submission { id, change: Arc::new(C::decode_change(change.change)?) })
            };
            Request::Apply(apply.changes.into_iter().map(change).collect::<Option<_>>()?)
        }
        Body::Follow(follow) => {
            Request::Follow { have: position(follow.have.as_ref())?, has_clients: follow.has_clients }
        }
        Body::Update(update) => Request::Update(Box::new(update_from_wire(update)?)),
        Body::Read(read) => {
            Request::Read(Numbering { last: position(read.last.as_ref())?, past: positions(&read.past)?.into() })
        }
    })
}

pub(super) fn encode_answer<C: Content>(answer: &Answer<C>) -> Bytes {
    use pb::shared_answer::Body;
    let body = match answer {
        Answer::Applied(results) => {
            let result = |result: &Result<u64, C::Refusal>| match result {
                Ok(seq) => pb::shared_applied::Result { seq: *seq, refusal: Bytes::new() },
                Err(refusal) => pb::shared_applied::Result { seq: 0, refusal: C::encode_refusal(refusal) },
            };
            Body::Applied(pb::SharedApplied { results: results.iter().map(result).collect() })
        }
        Answer::Missed(update) => Body::Missed(update_to_wire(update)),
        Answer::Have { position, has_clients, copy } => Body::Have(pb::SharedHave {
            position: Some(stamp_to_wire(*position)),
            has_clients: *has_clients,
            copy: copy.as_deref().map(update_to_wire),
        }),
        Answer::NotNow => Body::NotNow(pb::SharedNotNow {}),
    };
    pb::SharedAnswer { body: Some(body) }.encode_to_vec().into()
}

pub(super) fn decode_answer<C: Content>(bytes: Bytes) -> Option<Answer<C>> {
    use pb::shared_answer::Body;
    Some(match pb::SharedAnswer::decode(bytes).ok()?.body? {
        Body::Applied(applied) => {
            let result = |result: pb::shared_applied::Result| match result.refusal.is_empty() {
                true => Some(Ok(result.seq)),
                false => Some(Err(C::decode_refusal(result.refusal)?)),
            };
            Answer::Applied(applied.results.into_iter().map(result).collect::<Option<_>>()?)
        }
        Body::Missed(update) => Answer::Missed(Box::new(update_from_wire(update)?)),
        Body::Have(have) => Answer::Have {
            position: position(have.position.as_ref())?,
            has_clients: have.has_clients,
            copy: match have.copy {
                Some(copy) => Some(Box::new(update_from_wire(copy)?)),
                None => None,
            },
        },
        Body::NotNow(_) => Answer::NotNow,
    })
}

/// The position of a topic for the store, with the ids of its newest changes.
pub(crate) fn encode_position<C: Content>(position: &Update<C>) -> Bytes {
    pb::SharedUpdate { part: Bytes::new(), ..update_to_wire(position) }.encode_to_vec().into()
}

/// An update for an edge node.
pub fn encode_update<C: Content>(update: &Update<C>) -> Bytes {
    update_to_wire(update).encode_to_vec().into()
}

/// Reads an update, or a position without content.
pub fn decode_update<C: Content>(bytes: Bytes) -> Option<Update<C>> {
    update_from_wire(pb::SharedUpdate::decode(bytes).ok()?)
}

fn update_to_wire<C: Content>(update: &Update<C>) -> pb::SharedUpdate {
    let recent = |(id, seq): &(ChangeId, u64)| pb::shared_update::Recent { id: id_to_wire(*id), seq: *seq };
    pb::SharedUpdate {
        after: update.after.map(stamp_to_wire),
        last: Some(stamp_to_wire(update.last)),
        has_past: update.past.is_some(),
        past: update.past.iter().flatten().copied().map(stamp_to_wire).collect(),
        part: C::encode_part(&update.part),
        recent: update.recent.iter().map(recent).collect(),
        last_at_us: update.last_at_us,
    }
}

fn update_from_wire<C: Content>(update: pb::SharedUpdate) -> Option<Update<C>> {
    let recent = |recent: &pb::shared_update::Recent| Some((id_from_wire(&recent.id)?, recent.seq));
    Some(Update {
        after: match &update.after {
            Some(after) => Some(position(Some(after))?),
            None => None,
        },
        last: position(update.last.as_ref())?,
        past: if update.has_past { Some(positions(&update.past)?) } else { None },
        part: C::decode_part(update.part)?,
        recent: update.recent.iter().map(recent).collect::<Option<_>>()?,
        last_at_us: update.last_at_us,
    })
}

fn position(stamp: Option<&pb::Stamp>) -> Option<Stamp> {
    stamp_from_wire(stamp?).ok()
}

fn positions(stamps: &[pb::Stamp]) -> Option<Vec<Stamp>> {
    stamps.iter().map(|stamp| position(Some(stamp))).collect()
}

fn id_to_wire(ChangeId(id): ChangeId) -> Bytes {
    Bytes::copy_from_slice(&id.to_be_bytes())
}

fn id_from_wire(bytes: &[u8]) -> Option<ChangeId> {
    Some(ChangeId(u128::from_be_bytes(bytes.try_into().ok()?)))
}
