//! The requests about the start and the load of another node, in protobuf.

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};

/// Asks how far a node is with its start.
#[derive(Debug)]
pub struct ReadProgress;

/// How far a node is with its start.
#[derive(Debug, Clone, Copy, Default)]
pub struct Progress {
    /// The node has joined its peers and loaded its store.
    pub(super) is_started: bool,
    /// It has seen all expected nodes start.
    pub(super) is_complete: bool,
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
        write_message(&pb::ServerProgress { started: answer.is_started, formed: answer.is_complete }, body);
    }

    fn decode_answer(body: Bytes) -> Option<Progress> {
        let answer = pb::ServerProgress::decode(body).ok()?;
        Some(Progress { is_started: answer.started, is_complete: answer.formed })
    }
}

/// Reads the numbers of connections, joins and symbols.
#[derive(Debug)]
pub struct ReadLoad;

/// The load of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeLoad {
    pub connections: u64,
    pub joins: u64,
    pub symbols: u64,
    pub uptime_s: u64,
    /// Whether it builds bars for further symbols.
    pub has_room_for_bars: Option<bool>,
}

impl Request for ReadLoad {
    type Answer = NodeLoad;
    const NUMBER: u32 = 1;
    const ANSWER_NUMBER: u32 = 1;

    fn lane(&self) -> Lane {
        Lane::Control
    }

    fn encode(&self, _: &mut BytesMut) {}

    fn decode(_: Bytes) -> Option<Self> {
        Some(Self)
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        let NodeLoad { connections, joins, symbols, uptime_s, has_room_for_bars } = *answer;
        write_message(&pb::ServerLoad { connections, joins, symbols, uptime_s, has_room_for_bars }, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        let pb::ServerLoad { connections, joins, symbols, uptime_s, has_room_for_bars } =
            pb::ServerLoad::decode(body).ok()?;
        Some(NodeLoad { connections, joins, symbols, uptime_s, has_room_for_bars })
    }
}
