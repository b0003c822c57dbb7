//! Requests to drain a node, to stop it at once or to reload its configuration. The steps of a drain are in
//! `app::drain`.

use std::sync::{Arc, OnceLock};

use tokio::{
    signal::unix::{SignalKind, signal},
    sync::Notify,
};
use tokio_util::sync::CancellationToken;

/// Asks a node to stop or to reload its configuration. Cloning is cheap. The first request to stop drains the node, a
/// second one stops it at once.
#[derive(Debug, Clone, Default)]
pub struct Stop {
    drain: CancellationToken,
    now: CancellationToken,
    reload: Arc<Notify>,
    failed: Arc<OnceLock<Cause>>,
}

/// A node could not open its store, one of its tasks failed again and again, or it stopped without saving all its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}; see the log for the cause")]
pub struct Failed(Cause);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum Cause {
    #[error("the node stopped because its task {0:?} failed again and again")]
    Task(&'static str),
    #[error(
        "the node cannot open its store; repair it, set store.path to a directory that only this node uses and can \
         write, or set store.kind = \"none\" to keep no data"
    )]
    StoreUnusable,
    #[error("the node stopped without saving all its data")]
    Unsaved,
    #[error("the node stopped without delivering all its session records")]
    UndeliveredSessions,
}

impl Failed {
    pub const STORE_UNUSABLE: Self = Self(Cause::StoreUnusable);
    pub const UNSAVED: Self = Self(Cause::Unsaved);
}

impl Stop {
    /// Drains the node. If the node is draining already, stops it at once.
    pub fn request(&self) {
        if self.drain.is_cancelled() {
            self.now.cancel();
        }
        self.drain.cancel();
    }

    /// Drains the node. Repeated calls change nothing.
    pub fn drain(&self) {
        self.drain.cancel();
    }

    /// Drains the node because this task of it has failed.
    pub fn fail(&self, task: &'static str) {
        let _ = self.failed.set(Cause::Task(task));
        self.drain.cancel();
    }

    /// Makes the node end with an error, because some session records have not reached their destination. They are only
    /// on its disk, or lost.
    pub fn note_undelivered_sessions(&self) {
        let _ = self.failed.set(Cause::UndeliveredSessions);
    }

    /// Asks the node to reload its configuration. Several requests during one reload count as one.
    pub fn request_reload(&self) {
        self.reload.notify_one();
    }

    /// Resolves when a reload is requested.
    pub async fn reload_requested(&self) {
        self.reload.notified().await;
    }

    /// Whether the node has failed for good.
    pub fn outcome(&self) -> Result<(), Failed> {
        self.failed.get().map_or(Ok(()), |cause| Err(Failed(*cause)))
    }

    /// Resolves when the node is asked to drain.
    pub async fn drain_requested(&self) {
        self.drain.cancelled().await;
    }

    /// Resolves when the node is asked to stop at once.
    pub async fn stop_requested(&self) {
        self.now.cancelled().await;
    }

    /// Turns SIGTERM, SIGINT and SIGHUP into requests until the node ends.
    ///
    /// # Errors
    /// If the signal handlers cannot be installed.
    pub async fn on_signals(self) -> std::io::Result<()> {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut hangup = signal(SignalKind::hangup())?;
        loop {
            let name = tokio::select! {
                _ = terminate.recv() => "SIGTERM",
                _ = interrupt.recv() => "SIGINT",
                _ = hangup.recv() => {
                    tracing::info!("SIGHUP: reloading the configuration");
                    self.request_reload();
                    continue;
                }
            };
            if self.drain.is_cancelled() {
                tracing::warn!(signal = name, "second signal, exiting at once");
            } else {
                tracing::info!(signal = name, "draining; a second signal exits at once");
            }
            self.request();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn second_request_stops_at_once() {
        let stop = Stop::default();
        stop.request();
        stop.drain_requested().await;
        assert!(!stop.now.is_cancelled());
        stop.drain();
        assert!(!stop.now.is_cancelled());
        stop.request();
        stop.stop_requested().await;
    }
}
