//! A rewind between two nodes, in protobuf.

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};

use super::{Rewind, StreamKind};

impl Request for Rewind {
    type Answer = Result<String, String>;
    const NUMBER: u32 = 32;
    const ANSWER_NUMBER: u32 = 32;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        let is_sink = self.kind == StreamKind::Sink;
        write_message(&pb::ServerRewind { is_sink, name: self.name.clone(), time_us: self.time_us }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let pb::ServerRewind { is_sink, name, time_us } = pb::ServerRewind::decode(body).ok()?;
        Some(Self { kind: if is_sink { StreamKind::Sink } else { StreamKind::Feed }, name, time_us })
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        let (Ok(message) | Err(message)) = answer.clone();
        write_message(&pb::ServerRewound { is_moved: answer.is_ok(), message }, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        let pb::ServerRewound { is_moved, message } = pb::ServerRewound::decode(body).ok()?;
        Some(if is_moved { Ok(message) } else { Err(message) })
    }
}
