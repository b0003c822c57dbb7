//! The time zones of TradingView's Charting Library. The library takes any other name for UTC, which shifts a chart by hours.

use std::collections::BTreeSet;

use jiff::{
    SignedDuration, Timestamp,
    tz::{TimeZone, TimeZoneDatabase},
};

use super::{Calendar, MarketHours};

/// The names that the library has had for years. Of several zones with the same rules, the first one is chosen.
const ZONES: &str = "Etc/UTC Europe/London Europe/Berlin Europe/Athens America/New_York America/Chicago US/Mountain America/Los_Angeles \
    Africa/Cairo Africa/Johannesburg Africa/Lagos America/Argentina/Buenos_Aires America/Bogota America/Caracas America/El_Salvador America/Juneau \
    America/Lima America/Mexico_City America/Phoenix America/Santiago America/Sao_Paulo America/Toronto America/Vancouver Asia/Almaty \
    Asia/Ashkhabad Asia/Bahrain Asia/Bangkok Asia/Dubai Asia/Ho_Chi_Minh Asia/Hong_Kong Asia/Chongqing Asia/Jakarta Asia/Jerusalem Asia/Kathmandu \
    Asia/Kolkata Asia/Kuwait Asia/Muscat Asia/Qatar Asia/Riyadh Asia/Seoul Asia/Shanghai Asia/Singapore Asia/Taipei Asia/Tehran Asia/Tokyo \
    Atlantic/Reykjavik Australia/Adelaide Australia/Brisbane Australia/Perth Australia/Sydney Europe/Belgrade Europe/Copenhagen Europe/Helsinki \
    Europe/Istanbul Europe/Luxembourg Europe/Madrid Europe/Moscow Europe/Oslo Europe/Paris Europe/Riga Europe/Rome Europe/Stockholm Europe/Tallinn \
    Europe/Vilnius Europe/Warsaw Europe/Zurich Pacific/Auckland Pacific/Chatham Pacific/Fakaofo Pacific/Honolulu Pacific/Norfolk";

/// The names that only newer versions of the library have, as far as no older name has their rules.
const NEWER_ZONES: &str = "Africa/Casablanca America/Halifax Asia/Dhaka Asia/Kabul Asia/Yangon Atlantic/Azores";

const YEAR: SignedDuration = SignedDuration::from_hours(366 * 24);

/// How many years back another zone should have the same rules, from the best choice to the last one.
const YEARS_BACK: [i32; 3] = [10, 1, 0];

impl MarketHours {
    /// The name of the time zone for the Charting Library: its own, or the name of a zone with the same rules. `None` if the library has no such zone.
    /// `now` is the time in microseconds since the Unix epoch.
    #[must_use]
    pub fn chart_time_zone(&self, now: i64) -> Option<&'static str> {
        let names = || ZONES.split(' ').chain(NEWER_ZONES.split(' '));
        if let Some(own) = names().find(|name| *name == self.time_zone()) {
            return Some(own);
        }
        let now = Timestamp::from_microsecond(now).ok()?;
        let to = now.checked_add(YEAR).ok()?;
        let database = TimeZoneDatabase::bundled();
        YEARS_BACK.into_iter().find_map(|years| {
            let from = now.checked_sub(YEAR * years).ok()?;
            names().find(|name| database.get(name).is_ok_and(|zone| has_same_offsets(&zone, &self.time_zone, from, to)))
        })
    }
}

impl Calendar {
    /// The time zones of this calendar that have no [`chart_time_zone`](MarketHours::chart_time_zone).
    #[must_use]
    pub fn time_zones_unknown_to_charts(&self, now: i64) -> BTreeSet<&str> {
        let mut seen = BTreeSet::new();
        let entries = self.entries.values().chain(self.patterns.iter().map(|(_, hours)| hours));
        let distinct = entries.filter(|hours| seen.insert(hours.time_zone()));
        distinct.filter(|hours| hours.chart_time_zone(now).is_none()).map(|hours| hours.time_zone()).collect()
    }
}

fn has_same_offsets(one: &TimeZone, other: &TimeZone, from: Timestamp, to: Timestamp) -> bool {
    let changes = [one, other].into_iter().flat_map(|zone| {
        zone.following(from).map(|transition| transition.timestamp()).take_while(move |time| *time < to)
    });
    std::iter::once(from).chain(changes).all(|time| one.to_offset(time) == other.to_offset(time))
}

#[cfg(test)]
mod tests {
    use tickwire_quotes::Symbol;

    use super::*;

    /// A time in 2026.
    const NOW: i64 = 1_790_000_000_000_000;

    fn calendar(zone: &str) -> Calendar {
        let text = format!(r#"{{"entries": {{"*": {{"exchangeTimeZone": "{zone}", "weekdays": "09:00-17:00"}}}}}}"#);
        Calendar::parse(&text, false).unwrap()
    }

    #[test]
    fn zone_that_charts_lack_is_replaced_by_one_with_the_same_rules() {
        for (zone, expected) in [
            ("America/Toronto", "America/Toronto"),
            ("UTC", "Etc/UTC"),
            ("Europe/Vienna", "Europe/Berlin"),
            ("Europe/Dublin", "Europe/London"),
            ("Etc/GMT+5", "America/Bogota"),
            ("UTC-05", "America/Bogota"),
            ("America/Denver", "US/Mountain"),
            ("US/Eastern", "America/New_York"),
            ("Asia/Calcutta", "Asia/Kolkata"),
            ("Australia/Melbourne", "Australia/Sydney"),
        ] {
            let calendar = calendar(zone);
            let hours = calendar.hours(&Symbol::new("A").unwrap()).unwrap();
            assert_eq!(hours.chart_time_zone(NOW), Some(expected), "{zone}");
            assert!(calendar.time_zones_unknown_to_charts(NOW).is_empty(), "{zone}");
        }
    }

    #[test]
    fn zone_without_an_equal_is_reported() {
        assert_eq!(calendar("America/St_Johns").time_zones_unknown_to_charts(NOW), ["America/St_Johns"].into());
    }

    #[test]
    fn every_listed_name_is_a_time_zone() {
        for name in ZONES.split(' ').chain(NEWER_ZONES.split(' ')) {
            assert!(TimeZoneDatabase::bundled().get(name).is_ok(), "{name:?}");
        }
    }
}
