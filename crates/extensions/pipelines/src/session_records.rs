//! Passes the sessions of users to the session log, and writes that log in the background.

use std::{sync::Arc, time::Duration};

use tickwire_access::sessions::{SessionOrigin, SessionRecorder};
use tickwire_auth::Principal;
use tickwire_runtime::{lifecycle::Stop, telemetry};
use tickwire_sinks::{
    log::LogError,
    session_log::{SessionClient, SessionLog},
    sink::Sinks,
};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use crate::metrics;

/// A crash loses the records of at most this time.
const WRITE_EVERY: Duration = Duration::from_millis(100);

#[derive(Debug, Clone)]
pub(super) struct SessionRecords {
    pub(super) log: Arc<SessionLog>,
    pub(super) node: Arc<str>,
}

impl SessionRecords {
    pub(super) async fn run(self, cancel: CancellationToken) {
        while cancel.run_until_cancelled(tokio::time::sleep(WRITE_EVERY)).await.is_some() {
            self.on_disk(SessionLog::write).await;
        }
    }

    /// Runs a blocking step, and reports its failure.
    pub(super) async fn on_disk(&self, step: fn(&SessionLog) -> Result<(), LogError>) {
        let log = Arc::clone(&self.log);
        if let Ok(Err(error)) = spawn_blocking(move || step(&log)).await {
            ::metrics::counter!(metrics::SESSION_LOG_ERRORS).increment(1);
            telemetry::warn("session_log_failed", "session records cannot be written", &error);
        }
    }

    fn record(
        &self,
        principal: &Principal,
        entitlements: &[Box<str>],
        origin: SessionOrigin,
        write: fn(&SessionLog, SessionClient) -> Option<u64>,
    ) -> Option<u64> {
        let client = SessionClient {
            user: principal.user()?.to_string(),
            login: principal.login(),
            entitlements: entitlements.to_vec(),
            protocol: origin.protocol.to_owned(),
            address: origin.address.map(|address| address.to_canonical()),
            node: self.node.to_string(),
        };

        let id = write(&self.log, client);
        if id.is_none() {
            ::metrics::counter!(metrics::SESSIONS_UNRECORDED).increment(1);
            let cause = "too many records wait for the disk, or too many users make single requests";
            telemetry::warn("session_unrecorded", "a session is not recorded", &cause);
        }
        id
    }

    /// Call it when the node ends. Its data directory may be deleted with it, so any unsent record is an error.
    pub(super) fn report_undelivered(&self, sinks: &Sinks, stop: &Stop) {
        let records = self.log.unwritten();
        if records > 0 {
            tracing::error!(code = "session_log_failed", records, "the last session records could not be written");
            stop.note_undelivered_sessions();
        }

        for (sink, records) in sinks.unsent_sessions() {
            tracing::error!(
                code = "sessions_unsent",
                sink,
                records,
                "sink has not sent all session records; they are lost unless a node starts with this sessions.path"
            );
            stop.note_undelivered_sessions();
        }
    }
}

impl SessionRecorder for SessionRecords {
    fn start(&self, principal: &Principal, entitlements: &[Box<str>], origin: SessionOrigin) -> Option<u64> {
        self.record(principal, entitlements, origin, SessionLog::start_session)
    }

    fn end(&self, id: u64, reason: &str) {
        self.log.end_session(id, reason);
    }

    fn request(&self, principal: &Principal, entitlements: &[Box<str>], origin: SessionOrigin) {
        self.record(principal, entitlements, origin, SessionLog::note_request);
    }
}
