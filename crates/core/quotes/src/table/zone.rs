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

/// The seconds by which the clocks are ahead of UTC when they show a time first, and when they show it last. `None` if they skip it.
pub(super) fn offsets(zone: &TimeZone, wall: Timestamp) -> Option<[i64; 2]> {
    let offsets = match zone.to_ambiguous_timestamp(Offset::UTC.to_datetime(wall)).offset() {
        AmbiguousOffset::Unambiguous { offset } => [offset; 2],
        AmbiguousOffset::Fold { before, after } => [before, after],
        AmbiguousOffset::Gap { .. } => return None,
    };
    Some(offsets.map(|offset| offset.seconds().into()))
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
        let wall = second.expect("64 bits of nanoseconds are within 300 years of 1970");
        let refused = |rule| Rejection::ts(rule, Offset::UTC.to_datetime(wall).to_string().as_bytes());
        let [first, last] = offsets(&self.zone, wall).ok_or_else(|| refused(SKIPPED_RULE))?;
        let follows = |time: i64| self.previous_ns.is_some_and(|previous| previous.saturating_sub(time) < LATE_NS_MAX);
        let mut times = [first, last].into_iter().map(|offset| local_ns.saturating_sub(offset * SECOND_NS));
        let time = times.find(|time| first == last || follows(*time)).ok_or_else(|| refused(REPEATED_RULE))?;
        self.has_repeated_hour |= first != last;
        self.previous_ns = Some(time);
        Ok(time)
    }
}
