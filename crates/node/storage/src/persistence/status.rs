//! What operators see of the store: metrics, the line of `/readyz?verbose`, and `tickwire store status`.

use std::{sync::Arc, time::Instant};

use ::metrics::gauge;
use serde_json::{Value, json};
use tickwire_pubsub::View;
use tickwire_runtime::{lifecycle::Check, metrics};
use tickwire_store::{DiskSpace, Status, Store, StoreError, Warning};

use super::{Persistence, pending::quote_change};

impl Persistence {
    /// Reads the size of the store and its warnings.
    pub(super) async fn read_status(&self, store: &dyn Store) {
        let disk = self.measure_disk();
        if let Err(error) = store.use_journal(disk.is_none_or(DiskSpace::has_spare_room)).await {
            self.failed(&error);
        }

        match store.status().await {
            Ok(status) => {
                self.apply_status(&status, disk);
                self.note_damage(&status.warnings).await;
                if self.is_shared()
                    && let Err(error) = self.share_damaged_rows(store).await
                {
                    self.failed(&error);
                }
            }
            Err(error) => self.failed(&error),
        }
    }

    fn apply_status(&self, status: &Status, disk: Option<DiskSpace>) {
        let have_warnings_changed = self.note_warnings(&status.warnings);
        let has_room_again = self.note_size(status.bytes, disk);

        let mut state = self.state.lock();
        let went_back = state.resets.replace(status.resets).is_some_and(|known| known < status.resets);
        let has_returned = state.returned_databases < status.returned_databases;
        // The values of a database that was absent must be loaded now.
        state.is_loaded &= status.returned_databases == state.returned_databases;
        state.returned_databases = status.returned_databases;
        let saved = status.entries + state.quotes.len() as u64;
        drop(state);

        if went_back {
            tracing::warn!("the store has lost changes that it had confirmed; saving again what this node still has");
            self.rows().iter().for_each(|rows| rows.mark_losses());
        }
        // A damaged file may have been replaced. A store that was full, or had an absent database, lacks rows.
        if went_back || have_warnings_changed || has_returned || has_room_again || saved < self.market.symbols() as u64
        {
            self.save_again();
        }
    }

    /// Returns whether they differ from those of the previous status.
    fn note_warnings(&self, warnings: &[Warning]) -> bool {
        gauge!(metrics::STORE_WARNINGS).set(warnings.len() as f64);
        let texts: Vec<_> = warnings.iter().map(ToString::to_string).collect();

        let mut state = self.state.lock();
        state.has_damaged_file = warnings.iter().any(|it| matches!(it, Warning::DamagedFile(_)));
        let known = state.warnings.replace(texts.clone());
        drop(state);

        for warning in texts.iter().filter(|text| known.as_ref().is_none_or(|known| !known.contains(text))) {
            tracing::warn!("store: {warning}");
        }
        known.is_some_and(|known| known != texts)
    }

    /// Returns whether a full store has room again.
    fn note_size(&self, bytes: u64, disk: Option<DiskSpace>) -> bool {
        let bytes_max = self.bytes_max(bytes, disk);
        gauge!(metrics::STORE_BYTES).set(bytes as f64);
        gauge!(metrics::STORE_BYTES_MAX).set(bytes_max as f64);

        let is_full = bytes >= bytes_max || disk.is_some_and(DiskSpace::is_nearly_full);
        let mut state = self.state.lock();
        state.bytes = bytes;
        state.disk = disk;
        let was_full = std::mem::replace(&mut state.is_full, is_full);
        if is_full && !was_full {
            tracing::error!(
                bytes,
                "the store has reached store.bytes, or its disk is nearly full: bars and messages of rooms are not saved any more; last values, states and documents still are"
            );
        }
        was_full && !is_full
    }

    fn save_again(&self) {
        let all = self.market.all_values().encode();
        let now = Instant::now();
        let mut state = self.state.lock();
        all.into_iter().map(quote_change).for_each(|change| state.quotes.add(change, now));
        drop(state);

        self.rows().iter().for_each(|rows| rows.save_again());
    }

    /// The state of the store for operators.
    pub async fn describe(&self, view: &View) -> Result<Value, StoreError> {
        let Some(place) = &self.settings.place else { return Ok(json!({"kind": "none"})) };
        let (lag, problem) = (self.lag(), self.state.lock().problem.clone());
        let store = self.store.lock().clone();
        let mut shown = match &store {
            Some(store) => describe(&**store).await?,
            None => json!({}),
        };
        let absent = self.absent_nodes(view).into_iter().map(|(node, age)| json!({"node": node, "last_seen_s": age}));
        shown["place"] = json!(place.to_string());
        let disk = self.measure_disk();
        let bytes_max = self.bytes_max(self.state.lock().bytes, disk);
        shown["bytes_max"] = json!((bytes_max < u64::MAX).then_some(bytes_max));
        shown["disk_free_bytes"] = json!(disk.map(|disk| disk.free_bytes));
        shown["lag_s"] = json!(lag);
        shown["problem"] = json!(problem);
        shown["absent_nodes"] = absent.collect();
        shown["lost_folders"] = json!(self.nodes_with_losses(None));
        Ok(shown)
    }

    /// The store, to read it while the node runs. `None` if there is none, or it is not open yet.
    pub fn store(&self) -> Option<Arc<dyn Store>> {
        self.store.lock().clone()
    }

    /// Sets the gauges that are measured only when metrics are read.
    pub fn sample(&self) {
        if self.is_configured() {
            gauge!(metrics::STORE_LAG).set(self.lag());
            gauge!(metrics::STORE_UNFOLDED).set(self.store().map_or(0, |store| store.unfolded_bytes()) as f64);
            gauge!(metrics::STORE_WAITING_SCANS).set(self.store().map_or(0, |store| store.waiting_scans()) as f64);
        }
        if let Some(cache) = &self.cache {
            gauge!(metrics::STORE_CACHE_LAG).set(cache.lag(Instant::now()));
        }
    }

    /// The line of `/readyz?verbose`. A node without its store serves its clients, so it stays ready.
    pub fn check(&self) -> Option<Check> {
        let state = self.state.lock();
        let fault = if state.is_loaded { "values are not saved" } else { "saved values are not loaded" };
        let effect = if state.admission.takes_trades() { "" } else { "; trades are refused" };
        let problem = state.problem.as_ref().map(|problem| format!("{fault}: {problem}{effect}"));
        let note = state.warnings.iter().flatten().next().cloned();
        let note = note.or_else(|| self.cache.as_ref()?.problem());
        self.is_configured().then(|| Check::optional("store", problem).with_note(note))
    }
}

/// The state of a store, whether a node uses it or not.
pub(crate) async fn describe(store: &dyn Store) -> Result<Value, StoreError> {
    let status = store.status().await?;
    Ok(json!({
        "entries": status.entries,
        "bytes": status.bytes,
        "file_bytes": status.file_bytes,
        "format": status.format,
        "oldest_version": status.oldest_version,
        "warnings": status.warnings.iter().map(ToString::to_string).collect::<Vec<_>>(),
    }))
}
