//! Joins the single requests of a user into periods of use, so that a client that polls costs two records in all. Pure.

use std::collections::BTreeMap;

use super::SessionClient;

/// A period ends after this long without a request.
pub(super) const IDLE_US: i64 = 5 * 60 * 1_000_000;

/// Beyond this many periods, further users are not recorded.
const PERIODS_MAX: usize = 100_000;

/// The open periods of a node.
#[derive(Debug, Default)]
pub(super) struct Periods(BTreeMap<SessionClient, Period>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Period {
    pub(super) record: u64,
    pub(super) last_request_us: i64,
}

impl Periods {
    /// Notes a request. The first one of a period calls `start` for its record. `None` if there is no room for either.
    pub(super) fn note(
        &mut self,
        client: SessionClient,
        now_us: i64,
        start: impl FnOnce(SessionClient) -> Option<u64>,
    ) -> Option<u64> {
        // These can differ in each request, and must not multiply the records.
        let SessionClient { address, login, .. } = client;
        let user = SessionClient { address: None, login: None, ..client };
        if let Some(period) = self.0.get_mut(&user) {
            period.last_request_us = now_us;
            return Some(period.record);
        }
        if self.0.len() >= PERIODS_MAX {
            return None;
        }

        let record = start(SessionClient { address, login, ..user.clone() })?;
        self.0.insert(user, Period { record, last_request_us: now_us });
        Some(record)
    }

    /// Removes the periods that have had no request since this time.
    pub(super) fn take_idle(&mut self, since_us: i64) -> Vec<Period> {
        self.0.extract_if(.., |_, period| period.last_request_us < since_us).map(|(_, period)| period).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{super::tests::client, *};

    #[test]
    fn period_lasts_from_the_first_request_to_the_last() {
        let mut periods = Periods::default();
        periods.note(client("ann"), 10, |_| Some(1));
        periods.note(SessionClient { login: Some(7), ..client("ann") }, 20, |_| Some(2));
        periods.note(SessionClient { entitlements: vec!["CME".into()], ..client("ann") }, 30, |_| Some(3));

        assert_eq!(periods.take_idle(20), []);
        assert_eq!(periods.take_idle(21), [Period { record: 1, last_request_us: 20 }]);
        assert_eq!(periods.note(client("ann"), 40, |_| Some(4)), Some(4));
        assert_eq!(periods.take_idle(31), [Period { record: 3, last_request_us: 30 }]);
    }

    #[test]
    fn full_table_refuses_only_new_users() {
        let mut periods = Periods::default();
        let mut note = |user: usize| periods.note(client(&user.to_string()), 0, |_| Some(1));

        assert_eq!((0..=PERIODS_MAX).filter_map(&mut note).count(), PERIODS_MAX);
        assert_eq!(note(0), Some(1));
    }
}
