//! The rows of imports in a store: `imports/ AAPL trade` names a series, and `imports/AAPL trade 1d 499999999924` has some of its bars.

use std::ops::RangeInclusive;

use bytes::Bytes;
use prost::Message as _;
use tickwire_bars::{ImportedRow, ImportedSeries, Interval};
use tickwire_history::charts::{Imported, SeriesName};
use tickwire_proto::mesh::v1 as pb;
use tickwire_store::{Entry, KeyRange, StoreStamp};

pub(crate) const PREFIX: &[u8] = b"imports/";

pub(crate) const NAMES: &[u8] = b"imports/ ";

/// Keys have this minus the number of their row. So a scan begins with the newest row, and all numbers have twelve digits.
const ROW_OF_1970: i64 = 500_000_000_000;

pub(crate) fn name_row(name: &SeriesName, Imported { version, ends, changed }: &Imported) -> Entry {
    let changed = Some(pb::TimeRange { from: changed.start, to: changed.end });
    Entry {
        key: [NAMES, name.to_string().as_bytes()].concat().into(),
        stamp: StoreStamp { clock: *version, ..StoreStamp::default() },
        value: pb::ImportedSeries { ends: ends.to_vec(), changed }.encode_to_vec().into(),
    }
}

pub(crate) fn read_name_row(row: &Entry) -> Option<(SeriesName, Imported)> {
    let name = name_in(row)?;
    let pb::ImportedSeries { ends, changed } = pb::ImportedSeries::decode(row.value.clone()).ok()?;
    let changed = changed.map(|time| time.from..time.to)?;
    Some((name, Imported { version: row.stamp.clock, ends: *ends.first_chunk()?, changed }))
}

/// Reads a row with a damaged value from its key and its stamp. Otherwise its series would be hidden, and the next import would overwrite it.
pub(crate) fn recover_name_row(row: &Entry) -> Option<(SeriesName, Imported)> {
    /// A version is the time of an import, whose bars are finished. Only the trading day of a night session can begin later.
    const DAYS_AHEAD_MAX: i64 = 30;
    let end = i64::try_from(row.stamp.clock).ok()?.saturating_add(DAYS_AHEAD_MAX * Interval::Day.micros());
    Some((
        name_in(row)?,
        Imported { version: row.stamp.clock, ends: Interval::ALL.map(|_| end), ..Imported::default() },
    ))
}

fn name_in(row: &Entry) -> Option<SeriesName> {
    SeriesName::parse(str::from_utf8(row.key.strip_prefix(NAMES)?).ok()?)
}

fn key(name: &SeriesName, interval: Interval, number: i64) -> Bytes {
    [PREFIX, format!("{name} {interval} {}", ROW_OF_1970 - number).as_bytes()].concat().into()
}

pub(crate) fn key_range(name: &SeriesName, interval: Interval, numbers: &RangeInclusive<i64>) -> KeyRange {
    KeyRange { start: key(name, interval, *numbers.end()), end: Some(key(name, interval, numbers.start() - 1)) }
}

pub(crate) fn bars_row(name: &SeriesName, interval: Interval, row: ImportedRow) -> Entry {
    let ImportedRow { number, position: (clock, seq), value } = row;
    Entry { key: key(name, interval, number), stamp: StoreStamp { clock, seq, ..StoreStamp::default() }, value }
}

pub(crate) fn read_bars_row(Entry { key, stamp, value }: Entry) -> Option<(Interval, ImportedRow)> {
    let mut words = str::from_utf8(&key).ok()?.rsplit(' ');
    let number = ROW_OF_1970.checked_sub(words.next()?.parse().ok()?)?;
    Some((words.next()?.parse().ok()?, ImportedRow { number, position: (stamp.clock, stamp.seq), value }))
}

/// Whether a row of an import can be read.
pub(crate) fn is_readable(row: &Entry) -> bool {
    read_name_row(row).is_some()
        || read_bars_row(row.clone()).is_some_and(|(interval, row)| ImportedSeries::new(interval).add(row).is_ok())
}
