//! The request about the start of another node, in protobuf.

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};

#[derive(Debug)]
pub(crate) struct ReadProgress;

/// How far a node is with its start.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Progress {
    pub(super) is_started: bool,
    pub(super) is_formed: bool,
}

impl Request for ReadProgress {
    type Answer = Progress;
    const NUMBER: u32 = 25;
    const ANSWER_NUMBER: u32 = 24;

    fn lane(&self) -> Lane {
        Lane::Control
    }

    fn encode(&self, _: &mut BytesMut) {}

    fn decode(_: Bytes) -> Option<Self> {
        Some(Self)
    }

    fn encode_answer(answer: &Progress, body: &mut BytesMut) {
        write_message(&pb::ServerProgress { started: answer.is_started, formed: answer.is_formed }, body);
    }

    fn decode_answer(body: Bytes) -> Option<Progress> {
        let answer = pb::ServerProgress::decode(body).ok()?;
        Some(Progress { is_started: answer.started, is_formed: answer.formed })
    }
}
