//! The bytes of a [note](super::notes).

use std::time::Duration;

use prost::Message as _;
use tickwire_proto::mesh::v1 as pb;
use tickwire_quotes::Recency;

use super::notes::Noted;
use crate::{
    Quote,
    ownership::wire::micros,
    recency::wire::{encode, notice_from_wire},
};

/// Encodes what the log cannot say about the next tick.
pub(super) fn encode_preface(recency: Recency, follows_gap: bool) -> Vec<u8> {
    let recency = pb::Recency { delay_us: micros(recency.delay), is_stale: recency.is_stale, ..pb::Recency::default() };
    pb::CopyNote { recency: recency.encode_to_vec().into(), follows_gap, trades_seq: 0 }.encode_to_vec()
}

/// Encodes a notice or a checkpoint.
pub(super) fn encode_note(record: &Quote, trades_seq: u64) -> Vec<u8> {
    pb::CopyNote { recency: encode(record), follows_gap: false, trades_seq }.encode_to_vec()
}

pub(super) fn decode_note(bytes: &[u8]) -> Option<Noted> {
    let pb::CopyNote { recency, follows_gap, trades_seq } = pb::CopyNote::decode(bytes).ok()?;
    let pb::Recency { delay_us, is_stale, notice, checkpoint, .. } = pb::Recency::decode(recency).ok()?;
    let recency = Recency { delay: Duration::from_micros(delay_us), is_stale };

    Some(match (checkpoint, notice) {
        (Some(state), _) => Noted::Checkpoint { state: state.into(), trades_seq },
        (None, Some(notice)) => Noted::Notice(notice_from_wire(notice), recency),
        (None, None) => Noted::Tick { recency, follows_gap },
    })
}
