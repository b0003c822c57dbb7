//! Looks for damage in an embedded store, and tells readers and peers of it.

use std::time::Duration;

use tickwire_store::Warning;

use super::Persistence;

/// Damage in rows that nobody reads must be found while there is still a backup with them.
const VERIFY_INTERVAL: Duration = Duration::from_hours(24);

/// A node that starts needs the disk for loading.
const FIRST_VERIFY_DELAY: Duration = Duration::from_mins(5);

impl Persistence {
    /// Verifies the whole file from time to time. It returns only if the store is not embedded.
    pub(super) async fn verify_periodically(&self) {
        if !self.has_data_directory() {
            return;
        }
        tokio::time::sleep(FIRST_VERIFY_DELAY).await;
        loop {
            if let Some(store) = self.store()
                && let Err(error) = store.check().await
            {
                tracing::warn!(%error, "the store could not be verified");
            }
            self.status_due.notify_one();
            tokio::time::sleep(VERIFY_INTERVAL).await;
        }
    }

    /// Records the latest damage as a loss of this data directory.
    pub(super) async fn note_damage(&self, warnings: &[Warning]) {
        let Some(found_us) = self.new_damage_us(warnings) else { return };
        // The next status tries again.
        if self.note_own_damage(found_us).await.is_ok() {
            self.state.lock().noted_damage_us = Some(found_us);
        }
    }

    /// Whether a read that has just ended may have missed rows because of damage that is not recorded yet.
    pub(crate) async fn has_new_damage(&self) -> bool {
        let Some(store) = self.store().filter(|store| self.has_data_directory() && !store.is_known_intact()) else {
            return false;
        };
        let is_intact = store.status().await.is_ok_and(|status| self.new_damage_us(&status.warnings).is_none());
        if !is_intact {
            self.status_due.notify_one();
        }
        !is_intact
    }

    fn new_damage_us(&self, warnings: &[Warning]) -> Option<u64> {
        let latest = warnings.iter().filter_map(found_us).max()?;
        (self.state.lock().noted_damage_us < Some(latest)).then_some(latest)
    }
}

/// The name of a damaged file ends with the second in which it was set aside.
fn found_us(warning: &Warning) -> Option<u64> {
    let Warning::DamagedFile(path) = warning else { return None };
    let (_, second) = path.extension()?.to_str()?.rsplit_once('-')?;
    second.parse::<u64>().ok()?.checked_mul(1_000_000)
}
