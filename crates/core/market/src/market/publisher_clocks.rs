//! Reports publishers whose clocks are ahead of the clock of this node.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use smol_str::SmolStr;
use tickwire_quotes::Indexed;
use tickwire_timing::Throttle;

use crate::metrics;

/// The most publishers with a name of their own in the metric. So a publisher that always changes its name cannot fill the memory.
const PUBLISHERS_MAX: usize = 100;

/// The name of all further publishers.
const OTHERS: &str = "other";

/// The name of a publisher that sends neither a name nor credentials.
const ANONYMOUS: &str = "anonymous";

/// The shortest time between two log entries about the same publisher.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The publishers whose clocks were ahead.
#[derive(Debug, Default)]
pub(super) struct PublisherClocks(Mutex<BTreeMap<SmolStr, Throttle>>);

impl PublisherClocks {
    /// Counts and logs quotes that are ahead, by publisher. `ahead` has their positions and leads. `sender` is the name that the entry point
    /// knows.
    pub(super) fn report(&self, quotes: &[Indexed], ahead: &[(u32, Duration)], sender: Option<&str>) {
        let publisher_at = |position: u32| {
            let mark = quotes[position as usize].quote.mark();
            mark.map(|mark| &*mark.publisher).or(sender).unwrap_or(ANONYMOUS)
        };
        // A batch usually has one publisher.
        for same in ahead.chunk_by(|one, next| publisher_at(one.0) == publisher_at(next.0)) {
            let (position, lead) = same[0];
            let publisher = publisher_at(position);
            let (label, is_logged) = self.admit(publisher, Instant::now());
            metrics::clock_ahead(&label, same.len());
            if is_logged {
                let symbol = quotes[position as usize].quote.symbol();
                tracing::warn!(
                    publisher,
                    %symbol,
                    ahead = ?lead,
                    "the ts of a quote is ahead of this node's clock: check the publisher's clock, and whether its local time is marked as UTC"
                );
            }
        }
    }

    /// The name of a publisher in the metric, and whether to log it now.
    fn admit(&self, publisher: &str, now: Instant) -> (SmolStr, bool) {
        let mut logged = self.0.lock();
        let is_known = logged.contains_key(publisher);
        let label = if is_known || logged.len() < PUBLISHERS_MAX { publisher } else { OTHERS };
        let throttle = logged.entry(label.into()).or_insert_with(|| Throttle::new(LOG_INTERVAL));
        (label.into(), throttle.pass(now).is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn publishers_are_logged_once_a_minute_and_the_number_of_names_is_limited() {
        let (clocks, now) = (PublisherClocks::default(), Instant::now());
        let admit = |name: &str, second| {
            let (label, is_logged) = clocks.admit(name, now + Duration::from_secs(second));
            (label.to_string(), is_logged)
        };
        let seen = [("a", 0), ("b", 1), ("a", 59), ("a", 60)].map(|(name, second)| admit(name, second).1);
        assert_eq!(seen, [true, true, false, true]);
        for number in 2..PUBLISHERS_MAX {
            assert_eq!(admit(&number.to_string(), 0).0, number.to_string());
        }
        assert_eq!([admit("new", 0), admit("newer", 1)], [(OTHERS.to_owned(), true), (OTHERS.to_owned(), false)]);
        assert_eq!(admit("a", 61), ("a".to_owned(), false));
    }
}
