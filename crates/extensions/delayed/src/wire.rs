//! What the nodes tell each other about their delayed ticks, in protobuf.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_delay_rules::{LogState, TickPlace};
use tickwire_market::Symbol;
use tickwire_proto::mesh::{v1 as pb, v1::server_delay_request::Arrival};
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};
use tickwire_sinks::log::{Position, block::Block};

/// An empty request only asks for the state of the node.
#[derive(Debug, Default)]
pub struct DelayRequest {
    pub(super) delay: Duration,
    /// Ticks with this delay that may have to wait for ticks of the receiver.
    pub(super) arrivals: Vec<TickPlace>,
    /// Copies whose bars lack ticks.
    pub(super) gaps: Vec<Symbol>,
    /// Copies that need a checkpoint of their live symbol.
    pub(super) checkpoints: Vec<Symbol>,
    /// Whether the sender has handed all its ticks over.
    pub(super) is_finished: bool,
}

/// The next waiting ticks of a draining node. The answer says whether the receiver has them on its disk.
#[derive(Debug)]
pub struct HandedTicks {
    /// The same random number in all requests for one log.
    pub(super) handover: u64,
    /// The number of ticks in the earlier requests.
    pub(super) position: Position,
    /// The sender's time, by the clock that decides when the ticks are due.
    pub(super) now_us: i64,
    pub(super) block: Block,
}

impl HandedTicks {
    /// Asks whether a node would take any.
    pub(super) fn probe() -> Self {
        Self { handover: 0, position: 0, now_us: 0, block: Block { records: 0, payload: Vec::new() } }
    }

    pub(super) fn is_probe(&self) -> bool {
        self.handover == 0
    }
}

#[derive(Debug)]
pub struct DelayAnswer {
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
        let names = |symbols: &[Symbol]| symbols.iter().map(ToString::to_string).collect();
        let request = pb::ServerDelayRequest {
            delay_s: self.delay.as_secs(),
            arrivals,
            gaps: names(&self.gaps),
            checkpoints: names(&self.checkpoints),
            is_finished: self.is_finished,
        };
        write_message(&request, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let pb::ServerDelayRequest { delay_s, arrivals, gaps, checkpoints, is_finished } =
            pb::ServerDelayRequest::decode(body).ok()?;
        let place = |Arrival { symbol, is_trade, epoch_us, seq, accepted_us }| {
            Some(TickPlace { symbol: symbol.parse().ok()?, is_trade, order: (epoch_us, seq), accepted_us })
        };
        let symbols = |names: Vec<String>| names.iter().map(|name| name.parse().ok()).collect::<Option<_>>();
        Some(Self {
            delay: Duration::from_secs(delay_s),
            arrivals: arrivals.into_iter().map(place).collect::<Option<_>>()?,
            gaps: symbols(gaps)?,
            checkpoints: symbols(checkpoints)?,
            is_finished,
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

impl Request for HandedTicks {
    type Answer = bool;
    const NUMBER: u32 = 60;
    const ANSWER_NUMBER: u32 = 60;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        let Self { handover, position, now_us, ref block } = *self;
        let payload = Bytes::copy_from_slice(&block.payload);
        write_message(
            &pb::ServerDelayedTicks { handover, position, now_us, ticks: block.records, block: payload },
            body,
        );
    }

    fn decode(body: Bytes) -> Option<Self> {
        let pb::ServerDelayedTicks { handover, position, now_us, ticks, block } =
            pb::ServerDelayedTicks::decode(body).ok()?;
        Some(Self { handover, position, now_us, block: Block { records: ticks, payload: block.into() } })
    }

    fn encode_answer(&is_synced: &bool, body: &mut BytesMut) {
        write_message(&pb::ServerDelayedTicksTaken { is_synced }, body);
    }

    fn decode_answer(body: Bytes) -> Option<bool> {
        Some(pb::ServerDelayedTicksTaken::decode(body).ok()?.is_synced)
    }
}
