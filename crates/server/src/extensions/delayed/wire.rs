//! What the nodes tell each other about their delayed ticks, in protobuf.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_market::Symbol;
use tickwire_proto::mesh::v1::{self as pb, server_delay_request::Arrival};
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};
use tickwire_sinks::unstable::{LogState, TickPlace};

/// An empty request only asks for the state of the node.
#[derive(Debug, Default)]
pub(crate) struct DelayRequest {
    pub(super) delay: Duration,
    /// Ticks with this delay that may have to wait for ticks of the receiver.
    pub(super) arrivals: Vec<TickPlace>,
    /// Copies whose bars lack ticks.
    pub(super) gaps: Vec<Symbol>,
}

#[derive(Debug)]
pub(crate) struct DelayAnswer {
    /// The index of the first arrival that must wait.
    pub(super) held_back: Option<usize>,
    pub(super) state: LogState,
}

impl Request for DelayRequest {
    type Answer = DelayAnswer;
    const NUMBER: u32 = 42;
    const ANSWER_NUMBER: u32 = 42;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        let arrival = |&TickPlace { ref symbol, is_trade, order: (epoch_us, seq), accepted_us }| Arrival {
            symbol: symbol.to_string(),
            is_trade,
            epoch_us,
            seq,
            accepted_us,
        };
        let arrivals = self.arrivals.iter().map(arrival).collect();
        let gaps = self.gaps.iter().map(ToString::to_string).collect();
        write_message(&pb::ServerDelayRequest { delay_s: self.delay.as_secs(), arrivals, gaps }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let pb::ServerDelayRequest { delay_s, arrivals, gaps } = pb::ServerDelayRequest::decode(body).ok()?;
        let place = |Arrival { symbol, is_trade, epoch_us, seq, accepted_us }| {
            Some(TickPlace { symbol: symbol.parse().ok()?, is_trade, order: (epoch_us, seq), accepted_us })
        };
        Some(Self {
            delay: Duration::from_secs(delay_s),
            arrivals: arrivals.into_iter().map(place).collect::<Option<_>>()?,
            gaps: gaps.iter().map(|symbol| symbol.parse().ok()).collect::<Option<_>>()?,
        })
    }

    fn encode_answer(&DelayAnswer { held_back, state }: &DelayAnswer, body: &mut BytesMut) {
        let answer = pb::ServerDelayAnswer {
            held_back: held_back.map(|index| index as u64),
            is_draining: state == LogState::Draining,
            is_finished: state == LogState::Finished,
        };
        write_message(&answer, body);
    }

    fn decode_answer(body: Bytes) -> Option<DelayAnswer> {
        let answer = pb::ServerDelayAnswer::decode(body).ok()?;
        let state = match (answer.is_finished, answer.is_draining) {
            (true, _) => LogState::Finished,
            (false, true) => LogState::Draining,
            (false, false) => LogState::Running,
        };
        Some(DelayAnswer { held_back: answer.held_back.map(usize::try_from).transpose().ok()?, state })
    }
}
