//! Time zones with names, whose clocks repeat and skip hours.

use jiff::{
    Timestamp,
    tz::{AmbiguousOffset, Offset, TimeZone, TimeZoneDatabase},
};

use crate::Rejection;

const SECOND_NS: i64 = 1_000_000_000;

/// How far a late row can be behind the row before it. After a larger step back, the clocks have changed.
const LATE_NS_MAX: i64 = 60 * SECOND_NS;

const SKIPPED_RULE: &str = "does not exist in this time zone, because the clocks were put forward; check the zone";
const REPEATED_RULE: &str = "occurs twice in this time zone, because the clocks were put back, and the rows before it do not show which is \
     meant; give the offset, such as -05:00";

/// The zone with a name such as `America/New_York`. Abbreviations are refused: people write `EST` and `CET` with and without summer time.
pub(super) fn named(name: &str) -> Option<TimeZone> {
    let zone = name.contains('/').then(|| TimeZoneDatabase::bundled().get(name).ok())?;
    zone.filter(|zone| !zone.is_unknown())
}

/// Converts the local times of rows, oldest first.
#[derive(Debug, Clone)]
pub(super) struct WallClock {
    zone: TimeZone,
    previous_ns: Option<i64>,
    /// Whether the order of the rows has decided a time.
    pub(super) has_repeated_hour: bool,
}

impl WallClock {
    pub(super) const fn new(zone: TimeZone) -> Self {
        Self { zone, previous_ns: None, has_repeated_hour: false }
    }

    /// Nanoseconds since the Unix epoch. A time that occurs twice is the first one that follows the previous row.
    pub(super) fn utc(&mut self, local_ns: i64) -> Result<i64, Rejection> {
        let second = Timestamp::from_second(local_ns.div_euclid(SECOND_NS));
        let local = Offset::UTC.to_datetime(second.expect("64 bits of nanoseconds are within 300 years of 1970"));
        let refused = |rule| Rejection::ts(rule, local.to_string().as_bytes());
        let with = |offset: Offset| local_ns.saturating_sub(i64::from(offset.seconds()) * SECOND_NS);
        let time = match self.zone.to_ambiguous_timestamp(local).offset() {
            AmbiguousOffset::Unambiguous { offset } => with(offset),
            AmbiguousOffset::Gap { .. } => return Err(refused(SKIPPED_RULE)),
            AmbiguousOffset::Fold { before, after } => {
                let follows =
                    |time: &i64| self.previous_ns.is_some_and(|previous| previous.saturating_sub(*time) < LATE_NS_MAX);
                let time =
                    [with(before), with(after)].into_iter().find(follows).ok_or_else(|| refused(REPEATED_RULE))?;
                self.has_repeated_hour = true;
                time
            }
        };
        self.previous_ns = Some(time);
        Ok(time)
    }
}
