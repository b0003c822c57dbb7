//! Counts and logs bad input, wrong books and errors of the venue.

use std::{fmt::Display, time::Duration};

use parking_lot::Mutex;
use tickwire_quotes::{Rejection, Symbol};
use tickwire_timing::ThrottleByCode;
use tokio::time::Instant;

use super::{activity::Activity, venue::Venue};
use crate::{metrics::count_bad_input, profile::Secrets, supervisor::Reporter};

/// The most characters of a venue's text in the log and the status.
const SHOWN_CHARS_MAX: usize = 200;
/// If the venue changes its format, there can be thousands of bad messages a second.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// The venue can repeat a secret in any of its texts.
pub(super) struct Report<'a> {
    pub(super) venue: &'a Venue,
    /// Those of the venue, and the token of this connection.
    pub(super) secrets: Secrets,
    reporter: &'a Reporter,
    pub(super) activity: &'a Mutex<Activity>,
    log_limit: ThrottleByCode,
}

impl<'a> Report<'a> {
    pub(super) fn new(venue: &'a Venue, reporter: &'a Reporter, activity: &'a Mutex<Activity>) -> Self {
        Self { venue, secrets: venue.secrets(), reporter, activity, log_limit: ThrottleByCode::new(LOG_EVERY) }
    }

    pub(super) fn stale_book(&self, symbol: &Symbol, reason: &'static str) {
        if let Some(suppressed) = self.count(reason) {
            tracing::warn!(feed = &*self.reporter.name(), %symbol, reason, suppressed, "a book is stale until its next snapshot");
        }
    }

    /// Returns the text that may be shown.
    pub(super) fn venue_error(&self, text: &str) -> String {
        let error = shorten(&self.secrets.redact(text));
        if let Some(suppressed) = self.count("venue_error") {
            tracing::warn!(feed = &*self.reporter.name(), error, suppressed, "the venue reports an error");
        }
        self.reporter.set_error(Some(error.clone()));
        error
    }

    pub(super) fn unknown_status(&self, rule: usize, word: &str) {
        let Some(suppressed) = self.count("unknown_status") else { return };
        let rule = self.venue.profile.rule_names().nth(rule).unwrap_or_default();
        let status = shorten(&self.secrets.redact(word));
        let cure = "the venue's status is neither halted nor trading; add it to values.status in the profile";
        tracing::warn!(feed = &*self.reporter.name(), rule, status, suppressed, "{cure}");
    }

    /// No mask finds a secret that is cut, packed or escaped in an unusual way. So a feed with secrets quotes no bad input.
    pub(super) fn quotable<T>(&self, input: T) -> Option<T> {
        (!self.venue.has_secrets()).then_some(input)
    }

    pub(super) fn refuse_record(&self, rule: usize, rejection: &Rejection, message: &[u8]) {
        let rule = self.venue.profile.rule_names().nth(rule).unwrap_or_default();
        let cause = self.quotable(rejection).map_or_else(|| rejection.code().to_owned(), ToString::to_string);
        self.refuse("record", &format_args!("{rule}: {cause}"), message);
    }

    pub(super) fn refuse(&self, reason: &'static str, problem: &dyn Display, message: &[u8]) {
        self.activity.lock().refused += 1;
        self.bad_input(reason, problem, message);
    }

    pub(super) fn bad_input(&self, reason: &'static str, problem: &dyn Display, message: &[u8]) {
        let Some(suppressed) = self.count(reason) else { return };
        let text = self.quotable(message).map(|message| shorten(&String::from_utf8_lossy(message)));
        tracing::warn!(feed = &*self.reporter.name(), reason, %problem, text, suppressed, "feed skips a message");
    }

    /// If a line may be logged, returns the number of lines that were left out.
    fn count(&self, reason: &'static str) -> Option<u64> {
        count_bad_input(&self.reporter.name(), reason);
        self.log_limit.pass(reason, Instant::now().into_std())
    }
}

fn shorten(text: &str) -> String {
    text.chars().take(SHOWN_CHARS_MAX).collect()
}
