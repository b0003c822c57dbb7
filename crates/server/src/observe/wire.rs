//! The requests of operators to other nodes, in protobuf.

use bytes::{Bytes, BytesMut};
use prost::Message as _;

use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};

use super::{Row, View, ViewQuery};

/// Reads the numbers of connections, joins and symbols.
#[derive(Debug)]
pub(crate) struct ReadLoad;

/// The load of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NodeLoad {
    pub(crate) connections: u64,
    pub(crate) joins: u64,
    pub(crate) symbols: u64,
    pub(crate) uptime_s: u64,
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
        let NodeLoad { connections, joins, symbols, uptime_s } = *answer;
        write_message(&pb::ServerLoad { connections, joins, symbols, uptime_s }, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        let pb::ServerLoad { connections, joins, symbols, uptime_s } = pb::ServerLoad::decode(body).ok()?;
        Some(NodeLoad { connections, joins, symbols, uptime_s })
    }
}

impl Request for ViewQuery {
    type Answer = Vec<Row>;
    const NUMBER: u32 = 14;
    const ANSWER_NUMBER: u32 = 13;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        let Self { view, sort, reverse, filter, only, limit } = self.clone();
        let view = view.name().to_owned();
        let limit = u32::try_from(limit).unwrap_or(u32::MAX);
        write_message(&pb::ServerObserveRequest { view, sort, reverse, filter, only, limit }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let pb::ServerObserveRequest { view, sort, reverse, filter, only, limit } =
            pb::ServerObserveRequest::decode(body).ok()?;
        Some(Self { view: View::from_name(&view)?, sort, reverse, filter, only, limit: limit as usize })
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        write_message(&pb::ServerObserved { rows: serde_json::to_vec(answer).unwrap_or_default().into() }, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        serde_json::from_slice(&pb::ServerObserved::decode(body).ok()?.rows).ok()
    }
}
