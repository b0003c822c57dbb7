//! Keeps the damaged rows of a database away from readers, and counts them.

use std::{borrow::Borrow, collections::HashSet, future::ready, pin::pin};

use futures_util::{Stream, TryStreamExt};
use parking_lot::Mutex;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{Entry, StoreError, Warning};

/// So many damaged rows are remembered, in about 1 MiB, or named by a check. Further ones count each time they are met.
const KNOWN_ROWS_MAX: usize = 100_000;

/// A row as the database returned it. Even a damaged one is needed to find the next page.
#[derive(Debug)]
pub(crate) struct CheckedRow {
    pub(crate) entry: Entry,
    pub(crate) is_damaged: bool,
}

impl Borrow<Entry> for CheckedRow {
    fn borrow(&self) -> &Entry {
        &self.entry
    }
}

/// The damaged rows that this process has met in one database.
#[derive(Debug, Default)]
pub(crate) struct DamagedRows(Mutex<Tally>);

#[derive(Debug, Default)]
struct Tally {
    count: u64,
    /// They include the contents, so that new damage to a repaired row counts again.
    fingerprints: HashSet<u64>,
}

impl DamagedRows {
    pub(crate) fn count(&self) -> u64 {
        self.0.lock().count
    }

    pub(crate) fn keep_intact(&self, rows: Vec<CheckedRow>) -> Vec<Entry> {
        rows.iter().filter(|row| row.is_damaged).for_each(|row| self.note(&row.entry));
        rows.into_iter().filter(|row| !row.is_damaged).map(|row| row.entry).collect()
    }

    /// The intact entries of a scan. No chunk is empty, because a merge of scans would take that for the end.
    pub(crate) fn filter(
        &self,
        pages: impl Stream<Item = Result<Vec<CheckedRow>, StoreError>>,
    ) -> impl Stream<Item = Result<Vec<Entry>, StoreError>> {
        pages.map_ok(|rows| self.keep_intact(rows)).try_filter(|entries| ready(!entries.is_empty()))
    }

    /// Names the damaged rows of a scan, for people.
    pub(crate) async fn list(
        &self,
        place: &str,
        pages: impl Stream<Item = Result<Vec<CheckedRow>, StoreError>>,
    ) -> Result<Vec<String>, StoreError> {
        let mut pages = pin!(pages);
        let mut findings = Vec::new();
        while let Some(rows) = pages.try_next().await? {
            for row in rows.iter().filter(|row| row.is_damaged) {
                self.note(&row.entry);
                if findings.len() < KNOWN_ROWS_MAX {
                    findings.push(format!("{place}: the row {} is damaged", row.entry.key.escape_ascii()));
                }
            }
        }

        if findings.is_empty() {
            // The same damage must count again if it returns, as after a failover.
            self.0.lock().fingerprints.clear();
        }
        Ok(findings)
    }

    fn note(&self, entry: &Entry) {
        let parts = [&*entry.key, &entry.stamp.to_bytes(), &entry.value];
        let fingerprint = parts.iter().fold(0, |seed, part| xxh3_64_with_seed(part, seed));

        let mut tally = self.0.lock();
        tally.count += u64::from(!tally.fingerprints.contains(&fingerprint));
        if tally.fingerprints.len() < KNOWN_ROWS_MAX {
            tally.fingerprints.insert(fingerprint);
        }
    }
}

pub(crate) fn warning(damaged_rows: u64) -> Option<Warning> {
    (damaged_rows > 0).then_some(Warning::DamagedRows(damaged_rows))
}
