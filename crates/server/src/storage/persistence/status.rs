//! What operators see of the store: metrics, the line of `/readyz?verbose`, and `tickwire store status`.

use std::{sync::Arc, time::Instant};

use ::metrics::gauge;
use serde_json::{Value, json};
use tickwire_pubsub::View;
use tickwire_store::{Store, StoreError, Warning};

use super::{Persistence, disk::Disk, pending::quote_change};
use crate::runtime::{lifecycle::Check, metrics};

impl Persistence {
    /// Reads the size of the store and its warnings.
    pub(super) async fn read_status(&self, store: &dyn Store) {
        let disk = self.measure_disk();
        let bytes_max = self.bytes_max(disk);
        if let Err(error) = store.use_journal(disk.is_none_or(Disk::has_spare_room)).await {
            self.failed(&error);
        }
        match store.status().await {
            Ok(status) => {
                gauge!(metrics::STORE_BYTES).set(status.bytes as f64);
                gauge!(metrics::STORE_BYTES_MAX).set(bytes_max as f64);
                gauge!(metrics::STORE_WARNINGS).set(status.warnings.len() as f64);
                let warnings: Vec<_> = status.warnings.iter().map(ToString::to_string).collect();
                let known = self.state.lock().warnings.replace(warnings.clone());
                let has_changed = known.as_ref().is_some_and(|known| *known != warnings);
                let (saved, has_lost_rows) = {
                    let mut state = self.state.lock();
                    let has_begun_empty =
                        state.resets.replace(status.resets).is_some_and(|known| known < status.resets);
                    let has_returned = state.returned_databases < status.returned_databases;
                    // The values of a database that was absent must be loaded now.
                    state.is_loaded &= status.returned_databases == state.returned_databases;
                    state.returned_databases = status.returned_databases;
                    state.bytes = status.bytes;
                    state.disk = disk;
                    state.has_damaged_file = status.warnings.iter().any(|it| matches!(it, Warning::DamagedFile(_)));
                    let is_full = status.bytes >= bytes_max || disk.is_some_and(Disk::is_nearly_full);
                    if is_full && !state.is_full {
                        tracing::error!(
                            bytes = status.bytes,
                            "the store has reached store.bytes, or its disk is nearly full: bars and messages of rooms are not saved any more; last values, states and documents still are"
                        );
                    }
                    // Rows were left out while the store was full, or while a database was absent.
                    let has_room_again = std::mem::replace(&mut state.is_full, is_full) && !is_full;
                    (status.entries + state.quotes.len() as u64, has_begun_empty || has_returned || has_room_again)
                };
                if has_changed || has_lost_rows || saved < self.market.symbols() as u64 {
                    // The store may have begun empty: a damaged file was replaced, or a server has lost its memory.
                    let (all, now) = (self.market.all_values().encode(), Instant::now());
                    let mut state = self.state.lock();
                    all.into_iter().map(quote_change).for_each(|change| state.quotes.add(change, now));
                    drop(state);
                    self.rows().iter().for_each(|rows| rows.save_again());
                }
                let known = known.unwrap_or_default();
                for warning in warnings.iter().filter(|warning| !known.contains(warning)) {
                    tracing::warn!("store: {warning}");
                }
            }
            Err(error) => self.failed(&error),
        }
    }

    /// The state of the store for operators.
    pub(crate) async fn describe(&self, view: &View) -> Result<Value, StoreError> {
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
        shown["bytes_max"] = json!(self.bytes_max(disk));
        shown["disk_free_bytes"] = json!(disk.map(|disk| disk.free_bytes));
        shown["lag_s"] = json!(lag);
        shown["problem"] = json!(problem);
        shown["absent_nodes"] = absent.collect();
        shown["lost_folders"] = json!(self.nodes_with_losses(None));
        Ok(shown)
    }

    /// The store, to read it while the node runs. `None` if there is none, or it is not open yet.
    pub(crate) fn store(&self) -> Option<Arc<dyn Store>> {
        self.store.lock().clone()
    }

    /// Sets the gauges that are measured only when metrics are read.
    pub(crate) fn sample(&self) {
        if self.is_configured() {
            gauge!(metrics::STORE_LAG).set(self.lag());
            gauge!(metrics::STORE_UNFOLDED).set(self.store().map_or(0, |store| store.unfolded_bytes()) as f64);
        }
        if let Some(cache) = &self.cache {
            gauge!(metrics::STORE_CACHE_LAG).set(cache.lag(Instant::now()));
        }
    }

    /// The line of `/readyz?verbose`. A node without its store serves its clients, so it stays ready.
    pub(crate) fn check(&self) -> Option<Check> {
        let state = self.state.lock();
        let problem = state.problem.as_ref().map(|problem| match state.is_loaded {
            true => format!("values are not saved: {problem}"),
            false => format!("saved values are not loaded: {problem}"),
        });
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
