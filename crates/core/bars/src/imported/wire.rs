//! Imported bars in rows and in messages, as protobuf.

use bytes::Bytes;
use prost::Message as _;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::wire::WireError;

use super::{BarImport, series::Row};
use crate::{
    AnyBar, Bar, Interval, SeriesBar, TradeBar,
    row_wire::{decode_series, encode_series},
    volume_wire::Periods,
};

pub(super) fn encode_row(row: &Row, interval: Interval) -> Bytes {
    let bars: Vec<_> = row.bars_in(i64::MIN..i64::MAX).collect();
    let message = pb::ImportedBars {
        bars: Some(bars_to_wire(&bars, interval)),
        removed: row.removed.iter().map(|start| start / interval.micros()).collect(),
        built: row.built.keys().map(|start| start / interval.micros()).collect(),
        live_changes: row.built.values().copied().collect(),
    };
    message.encode_to_vec().into()
}

pub(super) fn decode_row(bytes: Bytes, interval: Interval) -> Result<Row, WireError> {
    let pb::ImportedBars { bars, removed, built, live_changes } = pb::ImportedBars::decode(bytes)?;
    let start = |number: i64| number.saturating_mul(interval.micros());
    Ok(Row {
        bars: bars_from_wire(bars.as_ref(), interval)?.into_iter().collect(),
        removed: removed.into_iter().map(start).collect(),
        built: built.into_iter().map(start).zip(live_changes).collect(),
        ..Row::default()
    })
}

impl BarImport {
    /// The import for another node.
    #[must_use]
    pub fn to_wire(&self) -> pb::BarImport {
        pb::BarImport {
            seconds: self.interval.seconds(),
            bars: Some(bars_to_wire(&self.bars, self.interval)),
            replaced: self.replaced.as_ref().map(|time| pb::TimeRange { from: time.start, to: time.end }),
            kept: self.kept.iter().map(|time| pb::TimeRange { from: time.start, to: time.end }).collect(),
        }
    }

    /// `None` if the message is malformed.
    #[must_use]
    pub fn from_wire(message: &pb::BarImport) -> Option<Self> {
        let interval = Interval::from_seconds(message.seconds)?;
        let bars = bars_from_wire(message.bars.as_ref(), interval).ok()?;
        let kept = message.kept.iter().map(|time| time.from..time.to).collect();
        Some(Self { interval, bars, replaced: message.replaced.map(|time| time.from..time.to), kept })
    }
}

fn bars_to_wire(bars: &[AnyBar], interval: Interval) -> pb::stored_bars::Series {
    let traded: Option<Vec<_>> = bars.iter().map(|any| Some(TradeBar { bar: any.bar, totals: any.totals? })).collect();
    match traded.filter(|traded| !traded.is_empty()) {
        Some(traded) => encode_series(&traded, interval.micros(), Periods::OfParts),
        None => encode_series(&Vec::from_iter(bars.iter().map(|any| any.bar)), interval.micros(), Periods::OfParts),
    }
}

fn bars_from_wire(series: Option<&pb::stored_bars::Series>, interval: Interval) -> Result<Vec<AnyBar>, WireError> {
    let series = series.ok_or(WireError::Field("imported.bars"))?;
    let bars: Vec<_> = match series.volumes {
        Some(_) => decode_series::<TradeBar>(series, interval.micros())?.into_iter().map(SeriesBar::any).collect(),
        None => decode_series::<Bar>(series, interval.micros())?.into_iter().map(SeriesBar::any).collect(),
    };
    let is_sorted = bars.is_sorted_by(|one, next| one.bar.start < next.bar.start);
    if is_sorted { Ok(bars) } else { Err(WireError::Field("imported.bars")) }
}
