//! Helpers for the tests of feeds, such as a sink that stores all quotes.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tickwire_quotes::Quote;
use tokio::time::Instant;

use super::{Offered, QuoteSink, SinkError};

/// Stores every quote with its arrival time. The counters say how often it first panics, fails or is busy.
#[derive(Debug, Default)]
pub(super) struct TestSink {
    pub(super) quotes: Mutex<Vec<(Instant, Quote)>>,
    pub(super) panics: AtomicU32,
    pub(super) errors: AtomicU32,
    pub(super) busy: AtomicU32,
}

impl TestSink {
    pub(super) fn count(&self) -> usize {
        self.quotes.lock().len()
    }

    pub(super) fn taken(&self) -> Vec<Quote> {
        self.quotes.lock().iter().map(|(_, quote)| quote.clone()).collect()
    }
}

fn take_one(counter: &AtomicU32) -> bool {
    counter.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok()
}

impl QuoteSink for TestSink {
    async fn offer(&self, mut quotes: Vec<Quote>) -> Result<Offered, SinkError> {
        assert!(!take_one(&self.panics), "intended panic");
        if take_one(&self.errors) {
            let error: Box<dyn std::error::Error + Send + Sync> = "the server is gone".into();
            return Err(error.into());
        }
        // A busy sink accepts half of the quotes and returns the rest.
        let rest = if take_one(&self.busy) { quotes.split_off(quotes.len() / 2) } else { Vec::new() };
        let now = Instant::now();
        let accepted = quotes.len() as u64;
        self.quotes.lock().extend(quotes.into_iter().map(|quote| (now, quote)));
        Ok(Offered { accepted, rest, ..Offered::default() })
    }
}

pub(super) fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(name)
}

/// The folder with recorded data. If it is not configured, prints a note and returns `None`.
pub(super) fn recorded_data() -> Option<PathBuf> {
    if let Some(path) = std::env::var_os("TICKWIRE_DATA").filter(|path| !path.is_empty()) {
        return Some(path.into());
    }
    assert!(
        std::env::var_os("TICKWIRE_REQUIRE_DATA").is_none_or(|value| value != "1"),
        "TICKWIRE_DATA is required and not set"
    );
    println!("skipped: TICKWIRE_DATA not set");
    None
}

/// Waits until the condition holds. Fails the test after 20 seconds.
pub(super) async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(20);
    while !holds() {
        assert!(Instant::now() < deadline, "not within 20 s: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
