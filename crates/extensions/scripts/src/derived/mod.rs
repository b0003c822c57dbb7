//! Computes the symbols of the scripts whose singletons run on this node. `tickwire_logic` has the rules.
//!
//! If an input belongs to a script whose singleton runs elsewhere, this node computes it too, but does not publish it. So no formula combines a new
//! price with a result of an old one.

mod inputs;
mod publisher;
mod task;

use std::{fmt, sync::Arc};

use tickwire_logic::Hook;
use tickwire_runtime::telemetry;
use tokio::sync::watch;

use self::task::ComputationTask;
use super::Logic;

/// The code in the log, and the label in `tickwire_dropped_total`.
const SKIPPED: &str = "logic_inputs";

/// The names of the scripts whose singletons run on this node.
#[derive(Default)]
pub(super) struct HeldScripts(watch::Sender<Vec<Arc<str>>>);

/// The node computes the symbols of a script until this is dropped.
pub(super) struct HeldScript<'a> {
    all: &'a HeldScripts,
    name: Arc<str>,
}

impl HeldScripts {
    pub(super) fn hold(&self, name: &Arc<str>) -> HeldScript<'_> {
        self.0.send_modify(|names| names.push(Arc::clone(name)));
        HeldScript { all: self, name: Arc::clone(name) }
    }
}

impl Drop for HeldScript<'_> {
    fn drop(&mut self) {
        // A script that was removed and pushed again can be listed twice.
        self.all.0.send_modify(|names| drop(names.extract_if(.., |name| *name == self.name).next()));
    }
}

impl Logic {
    fn has_formulas(&self, script: &str) -> bool {
        self.scripts.find(script).is_some_and(|script| script.running().has(Hook::Derive))
    }

    /// Never ends.
    pub(super) async fn compute_symbols(&self) {
        let mut held = self.derived.0.subscribe();
        let mut rounds = self.rounds.subscribe();
        let mut task = None;
        loop {
            let names = held.borrow_and_update().clone();
            let changed = async {
                tokio::select! {
                    _ = held.changed() => {}
                    _ = rounds.changed() => {}
                }
            };
            if names.iter().any(|name| self.has_formulas(name)) {
                let task = task.get_or_insert_with(|| ComputationTask::new(self));
                task.set_formulas(&names);
                task.run_until(changed).await;
            } else {
                task = None;
                changed.await;
            }
        }
    }
}

/// Counts and logs changes of inputs that get no calls.
fn count_skipped(changes: u64, reason: &dyn fmt::Display) {
    if changes > 0 {
        tickwire_pubsub::metrics::dropped(SKIPPED, changes);
        telemetry::warn(SKIPPED, "computed symbols skip changes of their inputs", reason);
    }
}
