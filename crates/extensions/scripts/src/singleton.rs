//! The timer and the computed symbols of a script, which one node of the cluster runs.

use std::{future::pending, sync::Arc};

use futures_util::FutureExt as _;
use tickwire_access::singletons::SCRIPT_PREFIX;
use tickwire_market::Moment;
use tokio_util::sync::CancellationToken;

use super::{Logic, runner::Script};

impl Logic {
    /// Runs them whenever this node is chosen, until `ending` is cancelled.
    pub(super) async fn run_singleton(self: Arc<Self>, script: Arc<Script>, ending: CancellationToken) {
        let election = self.singletons.enter(&format!("{SCRIPT_PREFIX}{}", script.name));
        let start = |stop: CancellationToken| {
            let work = Arc::clone(&self).follow_versions(Arc::clone(&script), election.take_seen_elsewhere());
            stop.run_until_cancelled_owned(work).map(drop).boxed()
        };
        election.run(&ending, start).await;
    }

    async fn follow_versions(self: Arc<Self>, script: Arc<Script>, mut seen_elsewhere: Option<Moment>) {
        let _computing = self.derived.hold(&script.name);
        let mut revisions = script.revision.subscribe();
        loop {
            let timer = self.run_timer(&script, seen_elsewhere.take());
            tokio::select! {
                _ = revisions.changed() => {}
                _ = async { tokio::join!(timer, pending::<()>()) } => {}
            }
        }
    }
}
