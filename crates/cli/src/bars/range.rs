//! Turns `--from` and `--until` into the parameters of a request.

use jiff::Timestamp;
use tickwire_quotes::{BarColumns, BarTimes, Interval, TableBar};

use super::{
    Args,
    period::{DAY, Period},
};
use crate::{failure::Failure, pages::Query, times::spelled_out};

/// One end of a range. At the upper end, the time is the first one after the range.
#[derive(Clone, Copy)]
struct Limit {
    time: i64,
    /// Only the node knows when a trading day begins, so a date must reach it as a date.
    is_date: bool,
}

impl Limit {
    fn read(text: &str, side: BarTimes, zone: &BarColumns) -> Option<Self> {
        let in_utc = |side| BarColumns::default().limit(text, side, Interval::Second).ok();
        let is_date = in_utc(BarTimes::Start)? != in_utc(BarTimes::End)?;
        let time = if is_date { in_utc(side)? } else { zone.limit(text, side, Interval::Second).ok()? };
        Some(Self { time, is_date })
    }

    /// Moves outwards to the border of a period, so that no merged bar is a part of one.
    fn widened(self, side: BarTimes, period: Period) -> Self {
        let time = match side {
            _ if !period.is_merged() => self.time,
            BarTimes::Start => period.start(self.time),
            BarTimes::End => period.end(self.time - 1),
        };
        Self { time, ..self }
    }

    fn show(self, side: BarTimes) -> String {
        match (self.is_date, side) {
            (true, BarTimes::Start) => TableBar::show_time(self.time, Interval::Day),
            (true, BarTimes::End) => TableBar::show_time(self.time - DAY, Interval::Day),
            (false, _) => TableBar::show_time(self.time, Interval::Second),
        }
    }
}

/// The parameters `from` and `to`.
pub(super) struct Range(pub(super) Query);

impl Range {
    pub(super) fn of(args: &Args, now: Timestamp) -> Result<Self, Failure> {
        let read = |flag: &str, text: Option<&str>, side| {
            let Some(text) = text else { return Ok(None) };
            Limit::read(&spelled_out(text, side, now), side, &args.zone).map(Some).ok_or_else(|| {
                Failure::usage(format!(
                    "{flag}: {text:?} is not a time, or is ambiguous; expected for example 2024-05-02, \
                     '2024-05-02 09:30', 2024-05, yesterday or 1w"
                ))
            })
        };
        let from = read("--from", args.from.as_deref(), BarTimes::Start)?;
        let until = read("--until", args.until.as_deref(), BarTimes::End)?;

        if let Some((from, until)) = from.zip(until) {
            // A trading day can begin and end on another date than its own in UTC.
            let margin = if from.is_date == until.is_date { 0 } else { DAY };
            if from.time >= until.time + margin {
                return Err(Failure::usage("--until must be later than --from"));
            }
        }

        let limits = [("from", from, BarTimes::Start), ("to", until, BarTimes::End)].into_iter();
        let query =
            limits.filter_map(|(name, limit, side)| Some((name, limit?.widened(side, args.interval).show(side))));
        Ok(Self(query.collect()))
    }
}
