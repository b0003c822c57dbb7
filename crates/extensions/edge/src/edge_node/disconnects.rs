//! Applies the requests to disconnect users that the edge node has missed during an outage.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tickwire_access::disconnect::{Clients, OVERLAP, wire::ReadDisconnects};
use tickwire_pubsub::DISCONNECTS_KEPT;
use tickwire_runtime::telemetry;

use super::EdgeNode;
use crate::EdgeParts;

/// The core cluster sends each disconnect at once. The edge node still asks this often, so that the response after an
/// outage stays short.
const INTERVAL: Duration = Duration::from_secs(600);

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// How long the edge node waits for the states from which scripts read permissions, and how often it looks at them.
const STATES_TIMEOUT: Duration = Duration::from_secs(60);
const STATES_INTERVAL: Duration = Duration::from_millis(100);

impl EdgeNode {
    /// Runs as long as one link is active.
    pub(super) async fn catch_up(self: Arc<Self>, parts: EdgeParts) {
        loop {
            let asked_at = Instant::now();
            let unknown_for = self.caught_up_at.lock().map(|at| at.elapsed());
            let within =
                unknown_for.map_or(parts.node.disconnects.uptime(), |time| time.min(DISCONNECTS_KEPT)) + OVERLAP;
            let Ok(recent) = self.ask(&ReadDisconnects { within }, INTERVAL).await else {
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            };

            if unknown_for.is_some_and(|time| time > recent.complete_for) {
                let cause = format_args!(
                    "the core cluster knows only those of the last {} s; repeat earlier ones",
                    recent.complete_for.as_secs()
                );
                telemetry::refused(
                    "disconnects_unknown",
                    "the edge location may have missed disconnects of users",
                    &cause,
                );
            }
            let missed = parts.node.disconnects.catch_up(recent);
            *self.caught_up_at.lock() = Some(asked_at);
            repeat_with_new_states(&parts, &missed).await;
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

/// Disconnects the clients a second time when the shared states are current again. A client that reconnected at once
/// may have got its old permissions from a stale copy.
async fn repeat_with_new_states(parts: &EdgeParts, missed: &[Clients]) {
    let is_stale = || parts.states.has_stale_copy(|state| parts.scripts.trusts(state));
    if missed.is_empty() || !is_stale() {
        return;
    }
    let began = Instant::now();
    while is_stale() && began.elapsed() < STATES_TIMEOUT {
        tokio::time::sleep(STATES_INTERVAL).await;
    }
    parts.node.disconnects.close_here(missed);
}
