//! Replicas in a fixed layout: `PackedCopies` in `mesh.proto`. A busy market sends thousands of them a second, and nested messages cost several times as
//! much.

use std::{num::NonZeroI64, time::Duration};

use bytes::Bytes;
use prost::Message as _;
use tickwire_proto::mesh::v1::PackedCopies;
use tickwire_pubsub::{Epoch, Stamp, wire::WireError};

use super::{
    SymbolReplica,
    marks_wire::{DecodedMarks, lateness_marks},
    wire::age,
};
use crate::{
    Decimal, LastTrade, Moment, Sides, Source, Symbol, caveats::Caveats, summary::wire::EncodedSummary, value::Value,
};

/// Stands in the place of the scale.
const ABSENT: u8 = u8::MAX;

const REPLICA_BYTES_USUAL: usize = 192;

/// `None` if a replica has trades, for which the layout has no place.
pub(crate) fn encode(replicas: &[SymbolReplica], now: Moment) -> Option<Bytes> {
    let mut out = Vec::with_capacity(replicas.len() * REPLICA_BYTES_USUAL);
    replicas.iter().try_for_each(|replica| write(&mut out, replica, now))?;

    let mut summaries = Vec::with_capacity(replicas.len() * REPLICA_BYTES_USUAL);
    for summary in replicas.iter().map(|replica| replica.summary.as_ref().map_or(&[][..], EncodedSummary::as_bytes)) {
        summaries.extend_from_slice(&u16::try_from(summary.len()).ok()?.to_le_bytes());
        summaries.extend_from_slice(summary);
    }
    Some(PackedCopies { copies: out.into(), summaries: summaries.into() }.encode_to_vec().into())
}

fn write(out: &mut Vec<u8>, replica: &SymbolReplica, now: Moment) -> Option<()> {
    let SymbolReplica { symbol, stamp, value, accepted, marks, caveats, summary: _, trades: None } = replica else {
        return None;
    };
    if caveats.trading.is_some() {
        return None;
    }

    let lateness = lateness_marks(caveats);
    let mark_count = marks.iter().len() + lateness.len();
    let Stamp { epoch: Epoch { clock, incarnation, node }, seq } = *stamp;
    let Value { sides: Sides { bid, ask, bid_size, ask_size }, last, last_ts, ts, source, is_known } = *value;
    write_text(out, symbol.as_str())?;
    write_text(out, source.map_or("", Source::as_str))?;
    out.extend_from_slice([clock, incarnation, node, seq, age(*accepted, now)].map(u64::to_le_bytes).as_flattened());
    out.extend_from_slice([ts.unwrap_or(0), last_ts.map_or(0, NonZeroI64::get)].map(i64::to_le_bytes).as_flattened());
    out.extend_from_slice(&[ts.is_some().into(), is_known.into(), mark_count.try_into().ok()?]);
    for number in [bid, ask, bid_size, ask_size, last.map(|last| last.price), last.and_then(|last| last.size)] {
        write_decimal(out, number);
    }
    for mark in marks.iter().chain(&lateness) {
        write_text(out, &mark.publisher)?;
        out.extend_from_slice(&mark.pseq.to_le_bytes());
    }
    Some(())
}

#[inline]
pub(super) fn write_decimal(out: &mut Vec<u8>, number: Option<Decimal>) {
    out.push(number.map_or(ABSENT, Decimal::scale));
    if let Some(number) = number {
        out.extend_from_slice(number.split().map(u64::to_le_bytes).as_flattened());
    }
}

pub(super) fn write_text(out: &mut Vec<u8>, text: &str) -> Option<()> {
    out.extend_from_slice(&u16::try_from(text.len()).ok()?.to_le_bytes());
    out.extend_from_slice(text.as_bytes());
    Some(())
}

/// The result is empty for any other message.
pub(super) fn decode(message: Bytes, now: Moment) -> Result<Vec<SymbolReplica>, WireError> {
    let PackedCopies { copies, summaries } = PackedCopies::decode(message)?;
    let mut replicas = Vec::with_capacity(copies.len() / REPLICA_BYTES_USUAL * 2);
    let mut reader = Reader(&copies);
    let mut summaries = Reader(&summaries);
    while !reader.0.is_empty() {
        let Some(mut replica) = reader.replica(now) else { return Err(WireError::Field("copies")) };
        replica.summary = summaries.part().and_then(EncodedSummary::from_bytes);
        replicas.push(replica);
    }
    Ok(replicas)
}

/// Its methods return `None` if the bytes end too early or are invalid.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    fn replica(&mut self, now: Moment) -> Option<SymbolReplica> {
        let symbol = Symbol::new(self.text()?).ok()?;
        let source = Source::named(self.text()?);
        let [clock, incarnation, node, seq, age_us, ts, last_ts] = self.numbers()?;
        let [has_ts, is_known, mark_count] = self.bytes()?;
        let [bid, ask, bid_size, ask_size, last, size] = self.decimals()?;
        let mut marks = DecodedMarks::default();
        for _ in 0..mark_count {
            marks.push(self.text()?, u64::from_le_bytes(self.bytes()?));
        }
        let value = Value {
            sides: Sides { bid, ask, bid_size, ask_size },
            last: last.map(|price| LastTrade { price, size }),
            last_ts: NonZeroI64::new(last_ts.cast_signed()),
            ts: (has_ts != 0).then_some(ts.cast_signed()),
            source,
            is_known: is_known != 0 || bid.or(ask).or(last).is_some(),
        };
        let stamp = Stamp { epoch: Epoch { clock, incarnation, node }, seq };
        let accepted = now.before(Duration::from_micros(age_us));
        let caveats = Caveats { lateness: marks.lateness(), trading: None };
        Some(SymbolReplica {
            symbol,
            stamp,
            value,
            accepted,
            marks: marks.publishers,
            caveats,
            summary: None,
            trades: None,
        })
    }

    pub(super) fn decimals<const N: usize>(&mut self) -> Option<[Option<Decimal>; N]> {
        let mut decimals = [None; N];
        for decimal in &mut decimals {
            let [scale] = self.bytes()?;
            if scale != ABSENT {
                *decimal = Some(Decimal::join(self.numbers()?, scale)?);
            }
        }
        Some(decimals)
    }

    fn numbers<const N: usize>(&mut self) -> Option<[u64; N]> {
        let (words, _) = self.0.split_off(..8 * N)?.as_chunks();
        Some(words.first_chunk()?.map(u64::from_le_bytes))
    }

    pub(super) fn text(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.part()?).ok()
    }

    /// Bytes that follow their length.
    fn part(&mut self) -> Option<&'a [u8]> {
        let len = u16::from_le_bytes(self.bytes()?);
        self.0.split_off(..usize::from(len))
    }

    pub(super) fn bytes<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.0.split_off(..N)?.try_into().ok()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tickwire_quotes::RecordOrigin;

    use super::*;
    use crate::{
        fixtures::{mark, quote_with, symbol},
        ownership::wire::{decode_message, encode_replicas},
    };

    fn replicas(now: Moment) -> [SymbolReplica; 3] {
        let quote = quote_with("^A", 3, |fields| {
            fields.last = "999999999999999999.000000000000000010".parse().ok();
            (fields.last_size, fields.bid_size) = ("0.0".parse().ok(), "7".parse().ok());
            (fields.ts, fields.source) = (Some(now.unix_us + 5_000_000), Some(Source::Simulated));
        });
        let empty = SymbolReplica {
            symbol: symbol("^A"),
            stamp: Stamp { epoch: Epoch { clock: 1, incarnation: 2, node: 3 }, seq: 4 },
            value: Value::default(),
            accepted: now.before(Duration::from_secs(2)),
            marks: Default::default(),
            caveats: Caveats::default(),
            summary: None,
            trades: None,
        };
        let mut full = empty.clone();
        full.summary = Some(EncodedSummary::of(&crate::summary::Summary::unseeded()));
        full.value = Value { last_ts: NonZeroI64::new(5), ..Value::default().with(&quote) };
        [mark("p", 9), mark("Zürich", 1)].iter().for_each(|mark| full.marks.note(mark, RecordOrigin::Client));
        let mut unflagged = full.clone();
        unflagged.value.is_known = false;
        [full, empty, unflagged]
    }

    #[test]
    fn both_forms_give_the_same_replicas() {
        let now = Moment::now();
        let sent = replicas(now);
        let read = |bytes| format!("{:?}", decode_message(&bytes, now).unwrap());
        assert_eq!(read(encode(&sent, now).unwrap()), read(encode_replicas(sent.iter(), now)));
    }

    proptest! {
        #[test]
        fn damaged_replicas_are_refused_or_have_valid_numbers(changes in prop::collection::vec(any::<(usize, u8)>(), 1..4)) {
            let now = Moment::now();
            let mut bytes = encode(&replicas(now), now).unwrap().to_vec();
            let len = bytes.len();
            changes.into_iter().for_each(|(place, byte)| bytes[place % len] = byte);
            for SymbolReplica { value, .. } in decode(bytes.into(), now).unwrap_or_default() {
                for number in [value.sides.bid, value.last.map(|last| last.price)].into_iter().flatten() {
                    prop_assert_eq!(number.to_string().parse(), Ok(number));
                }
            }
        }
    }
}
