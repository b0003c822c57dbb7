//! Computes the symbols of the scripts whose singletons run on this node. `tickwire_logic::Computation` decides when,
//! and from which values.
//!
//! An input can itself be computed by a script whose singleton runs on another node. This node then computes the input
//! too, without publishing it, so that no formula combines a new price with a result of an old one.

mod inputs;
mod publisher;
mod task;

use std::{fmt, sync::Arc};

use tickwire_logic::Hook;
use tickwire_runtime::telemetry;
use tokio::sync::watch;

use self::task::ComputationTask;
use super::Scripts;

/// The code in the log, and the label in `tickwire_dropped_total`.
const SKIPPED: &str = "logic_inputs";

/// The names of the scripts whose singletons run on this node.
#[derive(Default)]
pub(super) struct ElectedScripts(watch::Sender<Vec<Arc<str>>>);

/// The node computes the symbols of a script until this is dropped.
pub(super) struct ElectedScript<'a> {
    all: &'a ElectedScripts,
    name: Arc<str>,
}

impl ElectedScripts {
    pub(super) fn add(&self, name: &Arc<str>) -> ElectedScript<'_> {
        self.0.send_modify(|names| names.push(Arc::clone(name)));
        ElectedScript { all: self, name: Arc::clone(name) }
    }
}

impl Drop for ElectedScript<'_> {
    fn drop(&mut self) {
        // A script that was removed and pushed again can be listed twice.
        self.all.0.send_modify(|names| drop(names.extract_if(.., |name| *name == self.name).next()));
    }
}

impl Scripts {
    fn has_formulas(&self, script: &str) -> bool {
        self.runner.find(script).is_some_and(|script| script.running().has(Hook::Derive))
    }

    /// Runs a computation whenever this node is responsible for any formula. Never returns.
    pub(super) async fn compute_symbols(&self) {
        let mut elected = self.elected.0.subscribe();
        let mut loads = self.loads.subscribe();
        let mut task = None;
        loop {
            let names = elected.borrow_and_update().clone();
            let changed = async {
                tokio::select! {
                    _ = elected.changed() => {}
                    _ = loads.changed() => {}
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

/// Counts and logs changes of inputs for which no formula is called.
fn count_skipped(changes: u64, reason: &dyn fmt::Display) {
    if changes > 0 {
        tickwire_pubsub::metrics::dropped(SKIPPED, changes);
        telemetry::warn(SKIPPED, "computed symbols skip changes of their inputs", reason);
    }
}
