//! The timer and the computed symbols of a script, which one node of the cluster runs.

use std::{future::pending, sync::Arc};

use futures_util::FutureExt as _;
use tokio_util::sync::CancellationToken;

use super::{Scripts, runner::Script};

/// The beginning of the names of all singletons of scripts.
pub(crate) const SINGLETON_PREFIX: &str = "script:";

impl Scripts {
    /// Runs the timer and the formulas of a script whenever this node is elected, until `ending` is cancelled.
    pub(super) async fn run_singleton(self: Arc<Self>, script: Arc<Script>, ending: CancellationToken) {
        let election = self.core.singletons.enter(&format!("{SINGLETON_PREFIX}{}", script.name));
        let start = |stop: CancellationToken| {
            let work = Arc::clone(&self).follow_versions(Arc::clone(&script));
            stop.run_until_cancelled_owned(work).map(drop).boxed()
        };
        election.run(&ending, start).await;
    }

    async fn follow_versions(self: Arc<Self>, script: Arc<Script>) {
        let _computing = self.elected.add(&script.name);
        let mut revisions = script.revision.subscribe();
        loop {
            let timer = self.run_timer(&script);
            tokio::select! {
                _ = revisions.changed() => {}
                _ = async { tokio::join!(timer, pending::<()>()) } => {}
            }
        }
    }
}
