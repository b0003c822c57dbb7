//! Bars in messages between nodes, as protobuf.

use bytes::Bytes;
use prost::Message as _;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::wire::WireError;

#[cfg(feature = "testing")]
use super::row_wire::{decode_row, encode_row};
use tickwire_quotes::{Decimal, decimal_from_wire, decimal_to_wire};

use super::{
    Bar, BarPrice, BarsAnswer, DayRange, Interval, SeriesAnswer, SeriesBar, TradeTotals,
    activity::{PERIODS_MAX, SECONDS_MAX, SecondSpreads},
    builder::Bounds,
    fold::Staleness,
    fold_wire::{fold_of_state, read_fold},
    row_wire::{decode_series, encode_series},
    series::{Series, SeriesParts},
    symbol::SymbolBars,
    timed::Edges,
    volume_wire::{Periods, closing_from_wire, closing_to_wire, decode_volumes, encode_volumes},
};

/// Encodes an answer for another node.
#[must_use]
pub fn encode_answer(answer: &BarsAnswer) -> Bytes {
    answer_to_wire(answer).encode_to_vec().into()
}

/// The same for either series.
#[must_use]
pub fn encode_series_answer(answer: &SeriesAnswer) -> Bytes {
    let volumes = answer.totals.is_some().then(|| encode_volumes(answer.bars(), Periods::All));
    pb::Bars { volumes, ..answer_to_wire(&answer.prices) }.encode_to_vec().into()
}

fn answer_to_wire(answer: &BarsAnswer) -> pb::Bars {
    let day = answer.day.map(|day| pb::bars::Day {
        start: day.start,
        high: Some(decimal_to_wire(day.high)),
        low: Some(decimal_to_wire(day.low)),
        gap: day.gap,
    });
    pb::Bars { bars: answer.bars.iter().map(bar_to_wire).collect(), day, oldest: answer.oldest, volumes: None }
}

/// Decodes an answer.
///
/// # Errors
/// If the message is malformed.
pub fn decode_answer(bytes: Bytes) -> Result<BarsAnswer, WireError> {
    Ok(decode_series_answer(bytes)?.prices)
}

/// The same for either series.
///
/// # Errors
/// If the message is malformed.
pub fn decode_series_answer(bytes: Bytes) -> Result<SeriesAnswer, WireError> {
    let pb::Bars { bars, day, oldest, volumes } = pb::Bars::decode(bytes)?;
    let totals = volumes.map(|volumes| decode_volumes(&volumes, bars.iter().map(|bar| bar.count)));
    let totals = totals.map(|totals| totals.ok_or(WireError::Field("bars.volumes"))).transpose()?;
    let day = day.map(|day| {
        Ok::<_, WireError>(DayRange {
            start: day.start,
            high: price(day.high.as_ref())?,
            low: price(day.low.as_ref())?,
            gap: day.gap,
        })
    });
    let bars = bars.iter().map(bar_from_wire).collect::<Result<_, _>>()?;
    Ok(SeriesAnswer { prices: BarsAnswer { bars, day: day.transpose()?, oldest }, totals })
}

/// Decodes bytes as an answer, as the bars of a symbol and as a saved row. Returns the content of each, and the content after another round trip.
#[cfg(feature = "testing")]
pub fn read_twice(bytes: &Bytes) -> Vec<(String, String)> {
    let answer = decode_series_answer(bytes.clone()).ok();
    let again = |it: &SeriesAnswer| decode_series_answer(encode_series_answer(it)).ok();
    let answer = answer.map(|it| (format!("{it:?}"), format!("{:?}", again(&it))));
    let all =
        answer.into_iter().chain(read_series_twice::<Bar>(bytes)).chain(read_series_twice::<super::TradeBar>(bytes));
    all.map(|(once, again)| (format!("Some({once})"), again)).collect()
}

#[cfg(feature = "testing")]
fn read_series_twice<B: SeriesBar>(bytes: &Bytes) -> Vec<(String, String)> {
    let bounds = Bounds { bars: [16; Interval::ALL.len()], symbols: 1, is_saved: false };
    let symbol = decode_symbol::<B>(bytes.clone(), &bounds).ok();
    let symbol = symbol.map(|mut it| {
        let once = format!("{it:?}");
        (once, format!("{:?}", decode_symbol::<B>(encode_symbol(&mut it), &bounds).ok()))
    });
    // A row lacks the periods of most bars, so the first round trip can change them.
    let round_trip = |row: &_| decode_row::<B>(encode_row(row)).ok();
    let row = decode_row::<B>(bytes.clone()).ok();
    let row = row.map(|it| if B::PRICE == BarPrice::Trade { round_trip(&it).unwrap_or(it) } else { it });
    let row = row.map(|it| (format!("{it:?}"), format!("{:?}", round_trip(&it))));
    symbol.into_iter().chain(row).collect()
}

/// Encodes all bars of a symbol for its next owner.
pub(super) fn encode_symbol<B: SeriesBar>(bars: &mut SymbolBars<B>) -> Bytes {
    let spreads = |&SecondSpreads { first, last, weighted, newest }: &_| pb::Spreads { first, last, weighted, newest };
    let spreads = bars.spreads.seconds.iter().map(spreads).collect();
    let returns = bars.returns.sums.iter().map(|&(start, sum)| pb::SquaredReturns { start, sum }).collect();
    let closing = closing_to_wire(bars.closing.all());
    let fold = (B::PRICE == BarPrice::Trade).then(|| fold_of_state(bars));
    let mut message = pb::SymbolBars { closing, spreads, returns, fold, ..Default::default() };
    for (interval, series) in Interval::ALL.into_iter().zip(bars.series()) {
        let parts = series.parts();
        let series = match interval {
            // Released versions read these.
            Interval::Second | Interval::Minute | Interval::Day if B::PRICE == BarPrice::Mid => series_to_wire(parts),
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

pub(super) fn decode_symbol<B: SeriesBar>(bytes: Bytes, bounds: &Bounds) -> Result<SymbolBars<B>, WireError> {
    let pb::SymbolBars { seconds, minutes, days, more, waiting, waiting_prices: _, closing, spreads, returns, fold } =
        pb::SymbolBars::decode(bytes)?;
    let mut bars = SymbolBars::new(bounds, None);
    let second = |pb::Spreads { first, last, weighted, newest }| SecondSpreads { first, last, weighted, newest };
    bars.spreads.seconds = spreads.into_iter().take(SECONDS_MAX).map(second).collect();
    bars.returns.sums = returns.into_iter().take(PERIODS_MAX).map(|period| (period.start, period.sum)).collect();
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
    if B::PRICE == BarPrice::Trade {
        bars.series().iter_mut().for_each(Series::note_shortening);
        read_fold(&fold.unwrap_or_default(), &mut bars)?;
        waiting.iter().for_each(|trade| bars.note_stale_at(trade.ts, Staleness::Change));
    }
    bars.closing.merge(&closing_from_wire(closing));
    // The sender has set the closes, and these bars lack the trading hours.
    bars.closing.is_due = false;
    Ok(bars)
}

fn series_to_wire<B: SeriesBar>(parts: SeriesParts<B>) -> pb::symbol_bars::Series {
    let SeriesParts { bars, edges, missing_history, first, gap_before_next, restored } = parts;
    pb::symbol_bars::Series {
        bars: bars.iter().map(B::bar).map(bar_to_wire).collect(),
        edges: edges.into_iter().map(|Edges { first, last }| pb::symbol_bars::Edges { first, last }).collect(),
        headless: missing_history,
        first,
        gap_before_next,
        restored: restored.iter().map(B::bar).map(bar_to_wire).collect(),
        ..Default::default()
    }
}

fn packed_series<B: SeriesBar>(mut parts: SeriesParts<B>, interval: Interval) -> pb::symbol_bars::Series {
    let [packed, packed_restored] = [&mut parts.bars, &mut parts.restored].map(|bars| {
        let bars = std::mem::take(bars);
        (!bars.is_empty()).then(|| encode_series(&bars, interval.micros(), Periods::All))
    });
    pb::symbol_bars::Series { packed, packed_restored, ..series_to_wire(parts) }
}

/// Decodes into an empty series.
fn read_series<B: SeriesBar>(
    message: Option<pb::symbol_bars::Series>,
    series: &mut Series<B>,
) -> Result<(), WireError> {
    let Some(message) = message else { return Ok(()) };
    let read = |bars: &[pb::Bar], packed: Option<pb::stored_bars::Series>| match packed {
        Some(packed) => decode_series(&packed, series.length()),
        None if B::PRICE == BarPrice::Trade && !bars.is_empty() => Err(WireError::Field("bars.volumes")),
        None => bars.iter().map(|bar| Ok(B::join(bar_from_wire(bar)?, B::make_totals(|| TradeTotals::ZERO)))).collect(),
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
