//! Trading halts as protobuf.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;
use tickwire_faults::mutated;
use tickwire_proto::{mesh::v1 as pb, v1 as public};
use tickwire_pubsub::wire::WireError;

use super::{Halt, HaltMutation, TradingState};
use crate::ownership::wire::{marks_from_wire, marks_to_wire};

impl From<&Halt> for public::Halt {
    fn from(halt: &Halt) -> Self {
        Self { reason: halt.reason.clone(), since_us: halt.since_us }
    }
}

impl From<&Halt> for pb::Halt {
    fn from(halt: &Halt) -> Self {
        Self { reason: halt.reason.clone(), since_us: halt.since_us }
    }
}

/// Reads the halt in a message of another node.
#[must_use]
pub fn halt_from_wire(pb::Halt { reason, since_us }: pb::Halt) -> Arc<Halt> {
    Arc::new(Halt { reason, since_us })
}

#[cold]
pub(crate) fn encode_trading(state: &TradingState) -> Bytes {
    let halt = state.halt.as_deref().map(Into::into);
    let marks = if mutated(HaltMutation::NumbersNotCopied) { Vec::new() } else { marks_to_wire(state.marks.iter()) };
    pb::TradingState { halt, version: state.version, ts: state.ts, marks }.encode_to_vec().into()
}

#[cold]
pub(crate) fn decode_trading(bytes: Bytes) -> Result<Arc<TradingState>, WireError> {
    let pb::TradingState { halt, version, ts, marks } = pb::TradingState::decode(bytes)?;
    Ok(Arc::new(TradingState {
        halt: halt.map(halt_from_wire),
        version,
        ts,
        marks: marks_from_wire(&marks).publishers,
    }))
}
