//! The running sinks of a node. A reload replaces one sink without touching the others.

use std::{fmt, sync::Arc, time::Duration};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tickwire_connectors::{BrokerError, ConnectionSettings, Connector};
use tickwire_market::Clock;
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    MarketValues, SinkConfig, SinkState, SinkStatus, What,
    bar_backlog::{BarHistory, BarOrigin},
    status::{Progress, SourceLog},
    task::{Phase, SinkTask, blocking},
    ticks::move_cursor,
};
use crate::{log::TickLog, session_log::SessionLog};

/// How long a reload waits for a request in flight. The next sink of that name repeats an aborted one.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

type ConnectorOf = dyn Fn(&ConnectionSettings) -> Result<Arc<dyn Connector>, BrokerError> + Send + Sync;

/// Finds the client of a message broker. The default has the real clients.
#[derive(Clone)]
pub struct Connect(pub(super) Arc<ConnectorOf>);

impl Default for Connect {
    fn default() -> Self {
        Self(Arc::new(tickwire_connectors::connector))
    }
}

impl fmt::Debug for Connect {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Connect")
    }
}

/// The parts of a node that sinks use.
#[derive(Debug, Clone)]
pub struct SinkParts {
    /// Quotes and trades come from here. Its directory has the cursors and the refused rows.
    pub log: Option<TickLog>,
    /// Session records come from here.
    pub session_log: Option<Arc<SessionLog>>,
    /// Latest values and bars come from here.
    pub market: Arc<dyn MarketValues>,
    /// The bars that have left the memory come from here.
    pub bar_origin: BarOrigin,
    /// The clients of message brokers.
    pub connect: Connect,
    /// The time.
    pub clock: Clock,
}

/// The sinks of a node.
#[derive(Debug)]
pub struct Sinks {
    parts: SinkParts,
    /// When the node started.
    started_us: i64,
    tracker: TaskTracker,
    cancel: CancellationToken,
    running: Mutex<Vec<Arc<Running>>>,
    /// A reload, a rewind and the drain take turns with this lock. After the drain, no sink starts.
    is_drained: tokio::sync::Mutex<bool>,
}

#[derive(Debug)]
struct Running {
    config: SinkConfig,
    progress: Arc<Progress>,
    phase: watch::Sender<Phase>,
    abort: CancellationToken,
}

impl Sinks {
    /// No sinks yet. Their tasks will run on `tracker`, and `cancel` aborts them.
    #[must_use]
    pub fn new(parts: SinkParts, tracker: TaskTracker, cancel: CancellationToken) -> Self {
        Self {
            started_us: parts.clock.now().unix_us,
            parts,
            tracker,
            cancel,
            running: Mutex::default(),
            is_drained: tokio::sync::Mutex::new(false),
        }
    }

    /// Runs exactly these sinks. Those with unchanged settings keep running. A changed one continues at the cursor of
    /// its name.
    pub async fn replace(&self, all: &[SinkConfig]) {
        let is_drained = self.is_drained.lock().await;
        if *is_drained {
            return;
        }
        let before = self.running.lock().clone();
        let (kept, ending): (Vec<_>, Vec<_>) = before.into_iter().partition(|sink| all.contains(&sink.config));
        join_all(ending.iter().map(|sink| sink.end(Phase::Stopping, STOP_TIMEOUT))).await;
        for sink in ending.iter().filter(|sink| all.iter().all(|it| it.name != sink.config.name)) {
            let SinkStatus { name, lag_ticks, .. } = sink.progress.status();
            tracing::info!(sink = name, unsent_ticks = lag_ticks, "sink was removed; its cursor stays");
        }
        for sink in &kept {
            sink.phase.send_replace(Phase::Running);
        }
        if let Some(log) = &self.parts.log {
            log.unsent().set_sinks(all.iter().filter(|it| it.what.reads_tick_log()).map(|it| &it.name));
        }
        if let Some(log) = &self.parts.session_log {
            log.unsent.set_sinks(all.iter().filter(|it| it.what == What::Sessions).map(|it| &it.name));
        }

        let keep_or_start = |config: &SinkConfig| {
            kept.iter().find(|sink| sink.config == *config).map_or_else(|| self.start(config, None), Arc::clone)
        };
        let running = all.iter().map(keep_or_start).collect();
        *self.running.lock() = running;
    }

    /// Lets a sink continue at a time. Returns the result in words.
    ///
    /// # Errors
    /// The reason why the sink stays where it is.
    pub async fn rewind(self: Arc<Self>, name: String, time_us: i64) -> Result<String, String> {
        // The sink must start again even if the caller stops waiting.
        let task = self.tracker.clone().spawn(async move { self.restart_at(&name, time_us).await });
        task.await.map_err(|_| "internal error; see the server log")?
    }

    async fn restart_at(&self, name: &str, time_us: i64) -> Result<String, String> {
        let is_drained = self.is_drained.lock().await;
        if *is_drained {
            return Err("the node is stopping".to_owned());
        }
        let found = self.running.lock().iter().cloned().enumerate().find(|(_, sink)| sink.config.name == name);
        let (index, sink) = found.ok_or("the node has no sink with this name")?;
        if sink.config.what == What::Sessions {
            return Err("a sink of sessions cannot be rewound; rename it to send all records again".to_owned());
        }
        sink.end(Phase::Stopping, STOP_TIMEOUT).await;
        let name = name.to_owned();
        let moved = match (sink.config.what, self.parts.log.clone()) {
            (What::Latest, _) => Ok("sends all values again".to_owned()),
            (What::Bars(_), _) if self.parts.bar_origin.store.is_some() => {
                Ok("sends the bars of the store and the memory again".to_owned())
            }
            (What::Bars(_), _) => Ok("sends the bars of the memory again".to_owned()),
            (_, None) => Err("the node has no tick log".to_owned()),
            (_, Some(log)) => {
                let waiting = blocking(move || move_cursor(&log, &name, time_us)).await;
                waiting.map(|ticks| format!("{ticks} ticks wait")).map_err(|error| error.to_string())
            }
        };
        let started = self.start(&sink.config, Some(time_us));
        self.running.lock()[index] = started;
        moved
    }

    fn start(&self, config: &SinkConfig, rewound_to: Option<i64>) -> Arc<Running> {
        let log = SourceLog::of(config.what, &self.parts);
        let progress = Arc::new(Progress::new(config, log, self.parts.clock.clone()));
        tracing::info!(sink = config.name, kind = config.destination.kind(), what = config.what.name(), "sink starts");
        let (phase, watched) = watch::channel(Phase::Running);
        let abort = self.cancel.child_token();
        let task = SinkTask {
            config: Arc::new(config.clone()),
            history: BarHistory {
                sink: config.name.clone(),
                origin: self.parts.bar_origin.clone(),
                node_started_us: self.started_us,
                sink_started_us: self.parts.clock.now().unix_us,
                rewound_to,
            },
            parts: self.parts.clone(),
            progress: Arc::clone(&progress),
            phase: watched,
            abort: abort.clone(),
            newest: self.parts.log.as_ref().map_or(0, TickLog::end),
        };
        self.tracker.spawn(task.run());
        Arc::new(Running { config: config.clone(), progress, phase, abort })
    }

    /// The status of all sinks, in the order of the configuration.
    #[must_use]
    pub fn status(&self) -> Vec<SinkStatus> {
        self.running.lock().iter().map(|sink| sink.progress.status()).collect()
    }

    /// The sinks that have not sent all records of the session log, each with the number of its unsent records.
    #[must_use]
    pub fn unsent_sessions(&self) -> Vec<(String, u64)> {
        let Some(log) = &self.parts.session_log else { return Vec::new() };
        let running = self.running.lock();
        let sinks = running.iter().filter(|sink| sink.config.what == What::Sessions);

        // A sink that could not read its cursor may have sent nothing.
        let unsent = |status: SinkStatus| (status.name, status.lag_ticks.unwrap_or_else(|| log.end()));
        sinks.map(|sink| unsent(sink.progress.status())).filter(|(_, records)| *records > 0).collect()
    }

    /// Sends the remaining rows and ends all sinks. Call it when the node accepts no more quotes.
    pub async fn drain(&self, timeout: Duration) {
        let mut is_drained = self.is_drained.lock().await;
        *is_drained = true;
        let running = self.running.lock().clone();
        if let Some(log) = self.parts.log.as_ref().filter(|_| !running.is_empty()) {
            // A full disk can block the log.
            let _ = tokio::time::timeout(STOP_TIMEOUT.min(timeout), log.flush()).await;
        }
        join_all(running.iter().map(|sink| sink.end(Phase::Draining, timeout))).await;
        for sink in &running {
            let SinkStatus { name, state, lag_ticks, lag_seconds, .. } = sink.progress.status();
            match lag_ticks {
                // These are reported through `unsent_sessions`, which also works after an aborted drain.
                Some(1..) if sink.config.what == What::Sessions => {}
                Some(unsent_ticks @ 1..) => tracing::warn!(
                    sink = name,
                    unsent_ticks,
                    "sink has not sent everything; a node that starts with this tick log sends the rest"
                ),
                None if lag_seconds > 0.0 || state != SinkState::Ok => {
                    tracing::warn!(sink = name, "sink may not have sent its newest rows");
                }
                _ => tracing::info!(sink = name, "sink has sent everything"),
            }
        }
    }
}

impl Running {
    /// Waits until the task has ended. The channel closes with it.
    async fn end(&self, phase: Phase, timeout: Duration) {
        self.phase.send_replace(phase);
        if tokio::time::timeout(timeout, self.phase.closed()).await.is_err() {
            self.abort.cancel();
            self.phase.closed().await;
        }
    }
}
