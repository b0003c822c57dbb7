//! Tells operators how a sink is doing: in its status, its metrics and the log.

use std::{sync::Arc, time::Duration};

use metrics::{counter, gauge};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tickwire_market::Clock;
use tickwire_timing::ThrottleByCode;

use super::{
    SinkConfig, SinkParts, What,
    failure::{Failure, FailureCode},
    metrics as names,
};
use crate::{
    log::{Position, TickLog},
    session_log::SessionLog,
};

/// How often a failure that continues is logged.
const LOG_INTERVAL: Duration = Duration::from_mins(1);

/// A snapshot of a sink.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SinkStatus {
    /// The setting `name`.
    pub name: String,
    /// The setting `kind`.
    pub kind: String,
    /// The setting `what`.
    pub what: String,
    /// The result of the last attempt.
    pub state: SinkState,
    /// The position of the first tick that is not done. `None` if the sink does not read the log.
    pub cursor: Option<u64>,
    /// The ticks from the cursor on.
    pub lag_ticks: Option<u64>,
    /// The age of the oldest row that waits.
    pub lag_seconds: f64,
    /// The rows that the receiver has accepted since the start of the sink.
    pub rows: u64,
    /// The rows that were given up because the receiver refuses them.
    pub refused: u64,
    /// The ticks and bars that were gone before they were sent.
    pub lost: u64,
    /// It stays when the sink works again.
    pub last_error: Option<SinkError>,
}

/// The result of a sink's last attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SinkState {
    /// The first attempt has not ended.
    Connecting,
    /// It has succeeded.
    Ok,
    /// It has failed, and waiting may help.
    Retrying,
    /// It has failed, and an operator must act. The sink still tries again.
    Blocked,
}

impl SinkState {
    /// Its name for operators.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Connecting => "connecting",
            Self::Ok => "ok",
            Self::Retrying => "retrying",
            Self::Blocked => "blocked",
        }
    }

    fn is_failing(self) -> bool {
        matches!(self, Self::Retrying | Self::Blocked)
    }
}

/// A failure of a sink.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkError {
    /// A code of `docs/codes.md`.
    pub code: String,
    /// The reason. It contains no secret.
    pub message: String,
    /// The time in microseconds since the Unix epoch.
    pub at_us: i64,
}

/// The status of a sink, which its parts update.
#[derive(Debug)]
pub(super) struct Progress {
    name: String,
    log: Option<SourceLog>,
    clock: Clock,
    known: Mutex<Known>,
}

/// The log from which a sink reads.
#[derive(Debug)]
pub(super) enum SourceLog {
    Ticks(TickLog),
    Sessions(Arc<SessionLog>),
}

impl SourceLog {
    /// `None` if the rows come from memory, or the node lacks the log.
    pub(super) fn of(what: What, parts: &SinkParts) -> Option<Self> {
        match what {
            What::Quotes | What::Trades | What::Fields => parts.log.clone().map(Self::Ticks),
            What::Sessions => parts.session_log.clone().map(Self::Sessions),
            What::Latest | What::Bars(_) => None,
        }
    }

    fn end(&self) -> Position {
        match self {
            Self::Ticks(log) => log.end(),
            Self::Sessions(log) => log.end(),
        }
    }
}

#[derive(Debug)]
struct Known {
    status: SinkStatus,
    /// When the oldest row that waits was accepted.
    oldest_us: Option<i64>,
    /// By the code of a failure, or the cause of a loss.
    logged: ThrottleByCode,
}

impl Progress {
    pub(super) fn new(config: &SinkConfig, log: Option<SourceLog>, clock: Clock) -> Self {
        let name = config.name.clone();
        // An alert on an increase needs the zero before it.
        for metric in [names::ROWS, names::REFUSED] {
            counter!(metric, "sink" => name.clone()).increment(0);
        }
        for cause in ["expired", "dropped", "damaged"] {
            counter!(names::LOST, "sink" => name.clone(), "cause" => cause).increment(0);
        }
        let status = SinkStatus {
            name: name.clone(),
            kind: config.destination.kind().to_owned(),
            what: config.what.name().to_owned(),
            state: SinkState::Connecting,
            cursor: None,
            lag_ticks: None,
            lag_seconds: 0.0,
            rows: 0,
            refused: 0,
            lost: 0,
            last_error: None,
        };
        Self {
            name,
            log,
            clock,
            known: Mutex::new(Known { status, oldest_us: None, logged: ThrottleByCode::new(LOG_INTERVAL) }),
        }
    }

    pub(super) fn status(&self) -> SinkStatus {
        let known = self.known.lock();
        let end = self.log.as_ref().map(SourceLog::end);
        let lag_ticks = known.status.cursor.zip(end).map(|(next, end)| end.saturating_sub(next));
        let lag_us = known.oldest_us.map_or(0, |oldest| self.clock.now().unix_us.saturating_sub(oldest).max(0));
        SinkStatus { lag_ticks, lag_seconds: lag_us as f64 / 1e6, ..known.status.clone() }
    }

    pub(super) fn state(&self) -> SinkState {
        self.known.lock().status.state
    }

    pub(super) fn set_cursor(&self, next: Position) {
        self.known.lock().status.cursor = Some(next);
    }

    pub(super) fn set_oldest(&self, accepted_us: Option<i64>) {
        self.known.lock().oldest_us = accepted_us;
    }

    pub(super) fn keep_or_set_oldest(&self, now_us: i64) {
        self.known.lock().oldest_us.get_or_insert(now_us);
    }

    /// The receiver has answered, and has accepted this many rows.
    pub(super) fn succeed(&self, rows: usize) {
        counter!(names::ROWS, "sink" => self.name.clone()).increment(rows as u64);
        let mut known = self.known.lock();
        known.status.rows += rows as u64;
        if std::mem::replace(&mut known.status.state, SinkState::Ok).is_failing() {
            tracing::info!(sink = self.name, "sink works again");
        }
    }

    /// An attempt has failed.
    pub(super) fn fail(&self, failure: &Failure) {
        let state = if failure.code.needs_operator() { SinkState::Blocked } else { SinkState::Retrying };
        self.record(failure, Some(state), "sink cannot send, and will try again");
    }

    /// Something has failed, but the sink continues.
    pub(super) fn note(&self, failure: &Failure) {
        self.record(failure, None, "sink has a problem, and continues");
    }

    fn record(&self, failure: &Failure, state: Option<SinkState>, summary: &str) {
        let code = failure.code.as_str();
        let now = self.clock.now();
        counter!(names::ERRORS, "sink" => self.name.clone(), "code" => code).increment(1);
        let mut known = self.known.lock();
        let error = SinkError { code: code.to_owned(), message: failure.message.clone(), at_us: now.unix_us };
        known.status.last_error = Some(error);
        let has_worked = state.is_some() && known.status.state == SinkState::Ok;
        known.status.state = state.unwrap_or(known.status.state);
        if known.logged.pass(code, now.instant).is_some() || has_worked {
            tracing::warn!(sink = self.name, code, error = failure.message, "{summary}");
        }
    }

    /// Rows were given up. `message` says why, and where they are.
    pub(super) fn count_refused(&self, rows: usize, message: String) {
        counter!(names::REFUSED, "sink" => self.name.clone()).increment(rows as u64);
        self.known.lock().status.refused += rows as u64;
        self.note(&Failure::new(FailureCode::RowRefused, message));
    }

    pub(super) fn count_lost(&self, cause: &'static str, lost: u64) {
        if lost == 0 {
            return;
        }
        counter!(names::LOST, "sink" => self.name.clone(), "cause" => cause).increment(lost);
        let mut known = self.known.lock();
        known.status.lost += lost;
        if known.logged.pass(cause, self.clock.now().instant).is_some() {
            tracing::error!(sink = self.name, cause, lost, "rows were gone before the sink could send them");
        }
    }

    pub(super) fn update_gauges(&self) {
        let SinkStatus { state, lag_ticks, lag_seconds, .. } = self.status();
        let lag_ticks = lag_ticks.unwrap_or(0) as f64;
        self.set_gauges([lag_seconds, lag_ticks, state.is_failing().into(), (state == SinkState::Blocked).into()]);
    }

    /// A gauge cannot be removed, and a sink that has stopped must raise no alert.
    pub(super) fn clear_gauges(&self) {
        self.set_gauges([0.0; 4]);
    }

    fn set_gauges(&self, values: [f64; 4]) {
        let metrics = [names::LAG_SECONDS, names::LAG_TICKS, names::FAILING, names::BLOCKED];
        for (metric, value) in metrics.into_iter().zip(values) {
            gauge!(metric, "sink" => self.name.clone()).set(value);
        }
    }
}
