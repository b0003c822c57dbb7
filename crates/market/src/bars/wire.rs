//! Bars in messages between nodes, as protobuf.

use bytes::Bytes;
use prost::Message as _;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::wire::WireError;

#[cfg(feature = "testing")]
use super::row_wire::{decode_row, encode_row};
use super::{
    Bar, BarsAnswer, DayRange, Interval,
    builder::Bounds,
    row_wire::{decode_series, encode_series},
    series::{Series, SeriesParts},
    symbol::SymbolBars,
    timed::Edges,
};
use crate::{
    Decimal,
    wire::{decimal_from_wire, decimal_to_wire},
};

/// Encodes an answer for another node.
#[must_use]
pub fn encode_answer(answer: &BarsAnswer) -> Bytes {
    let day = answer.day.map(|day| pb::bars::Day {
        start: day.start,
        high: Some(decimal_to_wire(day.high)),
        low: Some(decimal_to_wire(day.low)),
        gap: day.gap,
    });
    pb::Bars { bars: answer.bars.iter().map(bar_to_wire).collect(), day, oldest: answer.oldest, volumes: None }
        .encode_to_vec()
        .into()
}

/// Decodes an answer.
///
/// # Errors
/// If the message is malformed.
pub fn decode_answer(bytes: Bytes) -> Result<BarsAnswer, WireError> {
    let pb::Bars { bars, day, oldest, .. } = pb::Bars::decode(bytes)?;
    let day = day.map(|day| {
        Ok::<_, WireError>(DayRange {
            start: day.start,
            high: price(day.high.as_ref())?,
            low: price(day.low.as_ref())?,
            gap: day.gap,
        })
    });
    Ok(BarsAnswer { bars: bars.iter().map(bar_from_wire).collect::<Result<_, _>>()?, day: day.transpose()?, oldest })
}

/// Decodes bytes as an answer, as the bars of a symbol and as a saved row. Returns the content of each, and the content after another round trip.
#[cfg(feature = "testing")]
pub(crate) fn read_twice(bytes: &Bytes) -> Vec<(String, String)> {
    let bounds = Bounds { bars: [16; Interval::ALL.len()], symbols: 1, is_saved: false };
    let answer = decode_answer(bytes.clone()).ok();
    let answer = answer.map(|it| (format!("{it:?}"), format!("{:?}", decode_answer(encode_answer(&it)).ok())));
    let symbol = decode_symbol(bytes.clone(), &bounds).ok();
    let symbol = symbol.map(|mut it| {
        let once = format!("{it:?}");
        (once, format!("{:?}", decode_symbol(encode_symbol(&mut it), &bounds).ok()))
    });
    let row = decode_row(bytes.clone()).ok();
    let row = row.map(|it| (format!("{it:?}"), format!("{:?}", decode_row(encode_row(&it)).ok())));
    answer.into_iter().chain(symbol).chain(row).map(|(once, again)| (format!("Some({once})"), again)).collect()
}

/// Encodes all bars of a symbol for its next owner.
pub(super) fn encode_symbol(bars: &mut SymbolBars) -> Bytes {
    let mut message = pb::SymbolBars::default();
    for (interval, series) in Interval::ALL.into_iter().zip(bars.series()) {
        let parts = series.parts();
        let series = match interval {
            // Released versions read these.
            Interval::Second | Interval::Minute | Interval::Day => series_to_wire(parts),
            _ => packed_series(parts, interval),
        };
        match interval {
            Interval::Second => message.seconds = Some(series),
            Interval::Minute => message.minutes = Some(series),
            Interval::Day => message.days = Some(series),
            _ => message.more.push(pb::symbol_bars::Interval { seconds: interval.seconds(), series: Some(series) }),
        }
    }
    message.encode_to_vec().into()
}

pub(super) fn decode_symbol(bytes: Bytes, bounds: &Bounds) -> Result<SymbolBars, WireError> {
    let pb::SymbolBars { seconds, minutes, days, more, .. } = pb::SymbolBars::decode(bytes)?;
    let mut bars = SymbolBars::new(bounds, None);
    read_series(seconds, bars.series_of(Interval::Second))?;
    read_series(minutes, bars.series_of(Interval::Minute))?;
    read_series(days, bars.series_of(Interval::Day))?;
    let mut missing = vec![Interval::FiveSeconds, Interval::FiveMinutes, Interval::QuarterHour, Interval::Hour];
    for pb::symbol_bars::Interval { seconds, series } in more {
        // A later version can have further intervals.
        let Some(interval) = Interval::from_seconds(seconds) else { continue };
        read_series(series, bars.series_of(interval))?;
        missing.retain(|other| *other != interval);
    }
    // The message comes from an earlier version.
    missing.into_iter().for_each(|interval| bars.merge_from_source(interval));
    Ok(bars)
}

fn series_to_wire(parts: SeriesParts) -> pb::symbol_bars::Series {
    let SeriesParts { bars, edges, missing_history, first, gap_before_next, restored } = parts;
    pb::symbol_bars::Series {
        bars: bars.iter().map(bar_to_wire).collect(),
        edges: edges.into_iter().map(|Edges { first, last }| pb::symbol_bars::Edges { first, last }).collect(),
        headless: missing_history,
        first,
        gap_before_next,
        restored: restored.iter().map(bar_to_wire).collect(),
        packed: None,
        packed_restored: None,
    }
}

fn packed_series(mut parts: SeriesParts, interval: Interval) -> pb::symbol_bars::Series {
    let [packed, packed_restored] = [&mut parts.bars, &mut parts.restored].map(|bars| {
        let bars = std::mem::take(bars);
        (!bars.is_empty()).then(|| encode_series(&bars, interval.micros()))
    });
    pb::symbol_bars::Series { packed, packed_restored, ..series_to_wire(parts) }
}

/// Decodes into an empty series.
fn read_series(message: Option<pb::symbol_bars::Series>, series: &mut Series) -> Result<(), WireError> {
    let Some(message) = message else { return Ok(()) };
    let read = |bars: &[pb::Bar], packed: Option<pb::stored_bars::Series>| match packed {
        Some(packed) => decode_series(&packed, series.length()),
        None => bars.iter().map(bar_from_wire).collect(),
    };
    let parts = SeriesParts {
        bars: read(&message.bars, message.packed)?,
        edges: message.edges.iter().map(|edges| Edges { first: edges.first, last: edges.last }).collect(),
        missing_history: message.headless,
        first: message.first,
        gap_before_next: message.gap_before_next,
        restored: read(&message.restored, message.packed_restored)?,
    };
    if series.set_parts(parts) { Ok(()) } else { Err(WireError::Field("bars.series")) }
}

pub(super) fn bar_to_wire(bar: &Bar) -> pb::Bar {
    let price = |price| Some(decimal_to_wire(price));
    pb::Bar {
        start: bar.start,
        open: price(bar.open),
        high: price(bar.high),
        low: price(bar.low),
        close: price(bar.close),
        count: bar.count,
        revision: bar.revision,
        gap: bar.gap,
    }
}

pub(super) fn bar_from_wire(bar: &pb::Bar) -> Result<Bar, WireError> {
    Ok(Bar {
        start: bar.start,
        open: price(bar.open.as_ref())?,
        high: price(bar.high.as_ref())?,
        low: price(bar.low.as_ref())?,
        close: price(bar.close.as_ref())?,
        count: bar.count,
        revision: bar.revision,
        gap: bar.gap,
    })
}

fn price(price: Option<&pb::Decimal>) -> Result<Decimal, WireError> {
    price.and_then(decimal_from_wire).ok_or(WireError::Field("bar.price"))
}
