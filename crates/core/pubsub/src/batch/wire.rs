//! A batch between nodes: `BatchedUpdates` in `mesh.proto`. Each update is its stamp and its frame.

use std::time::Instant;

use bytes::{Buf as _, Bytes};
use prost::encoding::{self, WireType};

use super::{Update, UpdateBatch, frame};
use crate::{
    Epoch, Stamp,
    wire::{RESIDENCE_US, UPDATES, WireError, residence_us},
};

const STAMP_BYTES: usize = 32;

/// The most bytes of the keys, the residence time and the length.
const HEAD_BYTES_MAX: usize = 22;

/// Unused bytes in front of a message. The link copies it to a few bytes behind the start of a page. From the start of another page, that takes 16 times
/// as long on some processors of AMD.
const LEAD_BYTES: usize = 128;

/// A low estimate for the size of an update.
const UPDATE_BYTES_USUAL: usize = 160;

/// Encodes some updates of a batch. `now` is the time of sending.
pub(crate) fn encode(batch: &UpdateBatch, indexes: &[usize], now: Instant) -> Bytes {
    let len: usize = indexes.iter().map(|&index| STAMP_BYTES + batch.frame(index).len()).sum();
    let mut out = Vec::with_capacity(LEAD_BYTES + HEAD_BYTES_MAX + len);
    out.resize(LEAD_BYTES, 0);
    encoding::uint64::encode(RESIDENCE_US, &residence_us(batch.accepted_at, now), &mut out);
    encoding::encode_key(UPDATES, WireType::LengthDelimited, &mut out);
    encoding::encode_varint(len as u64, &mut out);
    for &index in indexes {
        let Stamp { epoch: Epoch { clock, incarnation, node }, seq } = batch.stamp(index);
        out.extend_from_slice([clock, incarnation, node, seq].map(u64::to_le_bytes).as_flattened());
        out.extend_from_slice(batch.frame(index));
    }
    let mut out = Bytes::from(out);
    out.advance(LEAD_BYTES);
    out
}

/// Decodes the content of the field without a copy.
pub(crate) fn decode(bytes: Bytes, accepted_at: Instant) -> Result<UpdateBatch, WireError> {
    let mut updates = Vec::with_capacity(bytes.len() / UPDATE_BYTES_USUAL + 1);
    let mut start = 0;
    while start < bytes.len() {
        let Some(update) = read_update(&bytes, start) else { return Err(WireError::Field("updates")) };
        start = update.frame.whole().end;
        updates.push(update);
    }
    Ok(UpdateBatch::new(bytes, updates, accepted_at))
}

fn read_update(bytes: &[u8], start: usize) -> Option<Update> {
    let (words, _) = bytes[start..].as_chunks();
    let [clock, incarnation, node, seq] = *words.first_chunk()?;
    let number = u64::from_le_bytes;
    let epoch = Epoch { clock: number(clock), incarnation: number(incarnation), node: number(node) };
    let stamp = Stamp { epoch, seq: number(seq) };
    Some(Update { stamp, frame: frame::read(bytes, start + STAMP_BYTES)? })
}
