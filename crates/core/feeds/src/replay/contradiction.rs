//! Finds files whose names suggest one symbol, but whose prices show two instruments, such as two futures.

use std::collections::BTreeMap;

use tickwire_quotes::{Decimal, Symbol, text::Text};

use super::naming::{SymbolMap, UnnamedSource};
use super::reader::Reader;
use super::recording::Recording;
use crate::venue_trade::TradeStream;

const SECOND_NS: i64 = 1_000_000_000;
const DAY_NS: i64 = 86_400 * SECOND_NS;

/// Two recorders of one instrument have different clocks and miss different ticks, but agree within this time.
const TOLERANCE_NS: i64 = 60 * SECOND_NS;

/// The most bytes of a file that are read before the playback starts.
const COMPARED_BYTES_MAX: u64 = 64 << 20;

/// The time and the price of a row.
#[derive(Clone, Copy)]
struct Sample {
    time_ns: i64,
    is_time_of_day: bool,
    trade: Option<TradeStream>,
    price: Decimal,
}

/// A file and its first row.
struct Beginning<'a> {
    recording: &'a Recording,
    first: Sample,
}

/// Compares the files of each symbol that comes from their names. This blocks on the file system.
pub(super) fn check(recordings: &[Recording], symbols: &SymbolMap, only: &[Symbol]) -> Result<(), UnnamedSource> {
    let mut guessed = BTreeMap::<_, Vec<_>>::new();
    for recording in recordings {
        if recording.has_one_instrument()
            && symbols.mapping_of(&recording.name).is_none()
            && let Some(symbol) = recording.name.symbol()
            && (only.is_empty() || only.contains(&symbol))
        {
            guessed.entry((symbol, recording.has_only_trades())).or_default().push(recording);
        }
    }

    for ((symbol, _), files) in guessed.into_iter().filter(|(_, files)| files.len() > 1) {
        let mut beginnings: Vec<_> = files.into_iter().filter_map(Beginning::of).collect();
        beginnings.sort_by_key(|beginning| beginning.first.time_ns);

        for (earlier, later) in beginnings.iter().zip(beginnings.iter().skip(1)) {
            if earlier.may_overlap(later) && earlier.contradicts(later.first) {
                let files = [earlier, later].map(|beginning| &*beginning.recording.shown);
                return Err(symbols.contradiction(&symbol, files, &later.recording.name));
            }
        }
    }
    Ok(())
}

impl<'a> Beginning<'a> {
    fn of(recording: &'a Recording) -> Option<Self> {
        Some(Self { recording, first: samples(recording).next()? })
    }

    /// The date and time in the name of the file.
    fn named_ns(&self) -> i64 {
        self.recording.name.day() * DAY_NS + self.recording.name.second() * SECOND_NS
    }

    /// Whether the files are worth comparing. A folder of daily files is not read twice.
    fn may_overlap(&self, later: &Self) -> bool {
        if self.first.trade != later.first.trade {
            return false;
        }

        // Without dates in the rows, the files of one source can be of any days.
        if self.first.is_time_of_day || later.first.is_time_of_day {
            return self.recording.name.source() != later.recording.name.source();
        }

        // A trading day can begin on the evening before its date.
        let follows = self.named_ns() < later.named_ns() && later.first.time_ns >= later.named_ns() - DAY_NS;
        !follows
    }

    /// Whether this file covers the time of another file's row, and has only higher or only lower prices around it.
    fn contradicts(&self, other: Sample) -> bool {
        let mut lowest = self.first.price;
        let mut highest = self.first.price;
        let mut is_covered = self.first.time_ns == other.time_ns;

        for Sample { time_ns, price, .. } in samples(self.recording) {
            if time_ns < other.time_ns.saturating_sub(TOLERANCE_NS) {
                lowest = price;
                highest = price;
            }
            lowest = lowest.min(price);
            highest = highest.max(price);
            is_covered |= time_ns > other.time_ns;

            if time_ns > other.time_ns.saturating_add(TOLERANCE_NS) {
                break;
            }
        }
        is_covered && !(lowest..=highest).contains(&other.price)
    }
}

/// The readable rows of a table. The playback reports the others.
fn samples(recording: &Recording) -> impl Iterator<Item = Sample> {
    let text = Text::open(&recording.path).ok();
    let mut reader = text.map(|text| Reader::new(&recording.layout, text.up_to(COMPARED_BYTES_MAX)));

    std::iter::from_fn(move || {
        loop {
            if let Ok(Some(row)) = reader.as_mut()?.next_row().ok()??
                && let Some(price) = row.table_price()
            {
                let day_ns = if row.is_time_of_day { recording.name.day() * DAY_NS } else { 0 };
                let time_ns = row.received_ns.saturating_add(day_ns);
                return Some(Sample { time_ns, is_time_of_day: row.is_time_of_day, trade: row.trade, price });
            }
        }
    })
}
