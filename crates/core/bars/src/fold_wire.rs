//! The [`Fold`] of bars of trades as protobuf, in a head and in the state for their next owner.

use bytes::Bytes;
use prost::Message as _;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::wire::WireError;

use super::{
    Base, Interval, SeriesBar, TradeBar,
    builder::Bounds,
    fold::{Fold, LostTime, STALE_MAX, Staleness},
    row_wire::{decode_closing, decode_row},
    saved::{RowBars, Saving},
    symbol::SymbolBars,
    timed::{Edges, TimedBar},
};
use crate::Position;

/// Encodes a position.
pub fn position_to_wire(Position { seq, accepted_us }: Position) -> pb::TradePosition {
    pb::TradePosition { seq, accepted: accepted_us }
}

/// Decodes a position.
pub fn position_from_wire(pb::TradePosition { seq, accepted }: pb::TradePosition) -> Position {
    Position { seq, accepted_us: accepted }
}

/// What the bars that an owner has sent are worth.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StateKind {
    At(Base),
    Provisional,
    /// A node of 0.7.0 has sent them, without a position.
    LastRelease,
}

/// `StoredBars` without its bars.
#[derive(prost::Message)]
struct HeadOutline {
    #[prost(message, optional, tag = "21")]
    fold: Option<pb::Fold>,
}

/// `SymbolBars` without its bars.
#[derive(prost::Message)]
struct StateOutline {
    #[prost(message, optional, tag = "22")]
    fold: Option<pb::Fold>,
}

pub(super) fn kind_of_state(state: Bytes) -> Result<StateKind, WireError> {
    let base = StateOutline::decode(state)?.fold.map(|fold| base_from_wire(&fold));
    Ok(base.map_or(StateKind::LastRelease, |base| base.map_or(StateKind::Provisional, StateKind::At)))
}

pub(super) fn fold_of_state<B: SeriesBar>(bars: &mut SymbolBars<B>) -> pb::Fold {
    let series = bars.series().iter().map(|series| series_to_wire(series.known_from, series.has_gap_before_next()));
    pb::Fold { series: series.collect(), ..fold_to_wire(&bars.fold) }
}

/// The bytes that follow the bars in a head. `row` has these bars.
pub(super) fn encode_head_fold<B: SeriesBar>(bars: &mut SymbolBars<B>, row: &RowBars<B>) -> Vec<u8> {
    let series = bars.series().iter().zip(row).map(|(series, row)| {
        let mut edges = Vec::new();
        for (bar, Edges { first, last }) in row.iter().rev().zip(series.newest_edges().rev()) {
            edges.extend([last.wrapping_sub(bar.start()), first.wrapping_sub(bar.start())]);
        }
        edges.reverse();
        let known_from = series.known_in_head(row.first().map(B::start));
        pb::fold::Series { edges, ..series_to_wire(known_from, series.has_gap_before_next()) }
    });
    HeadOutline { fold: Some(pb::Fold { series: series.collect(), ..fold_to_wire(&bars.fold) }) }.encode_to_vec()
}

/// The same bytes of an existing head.
pub(super) fn head_fold_bytes(head: Bytes) -> Vec<u8> {
    HeadOutline::decode(head).map(|outline| outline.encode_to_vec()).unwrap_or_default()
}

/// `None` if the head has no position, as in releases up to 0.7.0.
pub(super) fn base_of_head(head: Bytes) -> Option<Base> {
    base_from_wire(&HeadOutline::decode(head).ok()?.fold?)
}

fn base_from_wire(fold: &pb::Fold) -> Option<Base> {
    Some(Base { position: position_from_wire(fold.position?), is_united: fold.is_united })
}

pub(super) fn decode_head(head: Bytes, bounds: &Bounds) -> Result<SymbolBars<TradeBar>, WireError> {
    let fold = HeadOutline::decode(head.clone())?.fold.ok_or(WireError::Field("stored_bars.fold"))?;
    let row = decode_row::<TradeBar>(head.clone())?;
    let mut bars = SymbolBars::new(bounds, None);
    let archived = row.each_ref().map(|bars| bars.first().map(TradeBar::start));

    for ((series, row), message) in bars.series().iter_mut().zip(row).zip(&fold.series) {
        let mut timed: Vec<_> = row.into_iter().map(TimedBar::untimed).collect();
        for (timed, [first, last]) in timed.iter_mut().rev().zip(message.edges.as_chunks::<2>().0.iter().rev()) {
            let start = timed.bar.start;
            timed.edges = Some(Edges { first: start.wrapping_add(*first), last: start.wrapping_add(*last) });
        }
        series.set_timed(timed);
    }
    read_fold(&fold, &mut bars)?;

    bars.closing.merge(&decode_closing(head));
    // The closes were set before the head was saved, and these bars lack the trading hours.
    bars.closing.is_due = false;
    bars.continue_saving(Saving::after(archived));
    Ok(bars)
}

/// Completes bars whose series are decoded.
pub(super) fn read_fold<B: SeriesBar>(fold: &pb::Fold, bars: &mut SymbolBars<B>) -> Result<(), WireError> {
    bars.fold = fold_from_wire(fold)?;
    for (series, message) in bars.series().iter_mut().zip(&fold.series) {
        series.known_from = message.known_from.unwrap_or(i64::MIN);
        if message.gap_before_next {
            series.mark_next();
        }
    }
    Ok(())
}

fn series_to_wire(known_from: i64, gap_before_next: bool) -> pb::fold::Series {
    pb::fold::Series { known_from: (known_from > i64::MIN).then_some(known_from), gap_before_next, edges: Vec::new() }
}

fn fold_to_wire(fold: &Fold) -> pb::Fold {
    let stale = |(&(interval, start), staleness): (&(Interval, i64), &Staleness)| {
        Some(pb::fold::StaleBar { interval: interval.index().try_into().ok()?, start, staleness: *staleness as u32 })
    };
    pb::Fold {
        position: (!fold.is_provisional).then(|| position_to_wire(fold.position)),
        is_united: fold.is_united,
        is_exact: fold.is_exact,
        is_interrupted: fold.is_interrupted,
        lost: LostTime::to_wire(fold.lost),
        series: Vec::new(),
        stale: fold.stale.iter().filter_map(stale).collect(),
    }
}

fn fold_from_wire(fold: &pb::Fold) -> Result<Fold, WireError> {
    let stale = |bar: &pb::fold::StaleBar| {
        let interval = Interval::ALL.get(bar.interval as usize).ok_or(WireError::Field("fold.stale"))?;
        let staleness = [Staleness::Doubt, Staleness::Prices].get(bar.staleness as usize).copied();
        Ok(((*interval, bar.start), staleness.unwrap_or(Staleness::Change)))
    };
    Ok(Fold {
        position: fold.position.map(position_from_wire).unwrap_or_default(),
        is_provisional: fold.position.is_none(),
        is_united: fold.is_united,
        is_exact: fold.is_exact,
        is_interrupted: fold.is_interrupted,
        lost: LostTime::from_wire(&fold.lost),
        stale: fold.stale.iter().take(STALE_MAX).map(stale).collect::<Result<_, WireError>>()?,
        ..Fold::default()
    })
}
