//! The running sinks of a node. A reload replaces one sink without touching the others.

use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tickwire_connectors::{BrokerError, ConnectionOptions, ConnectionSettings, Connector};
use tickwire_market::Clock;
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    MarketValues, SinkConfig, SinkState, SinkStatus,
    bar_backlog::BarPast,
    source::{Logs, SinkSource},
    status::Progress,
    task::{Phase, SinkTask, blocking},
    ticks::move_cursor,
};
use crate::{BarOrigin, SessionLog, SinkSettings, log::TickLog};

/// How long a reload waits for a request on its way. The next sink of that name repeats an aborted one.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

type ConnectorOf =
    dyn Fn(&ConnectionSettings, &ConnectionOptions) -> Result<Arc<dyn Connector>, BrokerError> + Send + Sync;

/// Finds the client of a broker. The default has the real clients.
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
    /// Quotes and trades come from here. Its folder has the cursors and the refused rows.
    pub log: Option<TickLog>,
    /// Latest values and bars come from here.
    pub market: Arc<dyn MarketValues>,
    /// The clients of brokers.
    pub connect: Connect,
    /// The time.
    pub clock: Clock,
}

/// The sinks of a node.
#[derive(Debug)]
pub struct Sinks {
    parts: SinkParts,
    pub(crate) bar_origin: OnceLock<BarOrigin>,
    pub(crate) session_log: OnceLock<Arc<SessionLog>>,
    /// When the node started.
    started_us: i64,
    pub(crate) tracker: TaskTracker,
    cancel: CancellationToken,
    running: Mutex<Vec<Arc<Running>>>,
    /// A reload, a rewind and the drain take turns with this lock. After the drain, no sink starts.
    is_drained: tokio::sync::Mutex<bool>,
}

#[derive(Debug)]
struct Running {
    settings: SinkSettings,
    progress: Arc<Progress>,
    phase: watch::Sender<Phase>,
    abort: CancellationToken,
}

impl Sinks {
    /// No sinks yet. Their tasks will run on `tracker`, and `cancel` aborts them.
    #[must_use]
    pub fn new(parts: SinkParts, tracker: TaskTracker, cancel: CancellationToken) -> Self {
        Self {
            bar_origin: OnceLock::new(),
            session_log: OnceLock::new(),
            started_us: parts.clock.now().unix_us,
            parts,
            tracker,
            cancel,
            running: Mutex::default(),
            is_drained: tokio::sync::Mutex::new(false),
        }
    }

    /// Runs exactly these sinks. Those with unchanged settings keep running. A changed one continues at the cursor of its name.
    pub async fn replace(&self, configs: &[SinkConfig]) {
        self.run_only(&configs.iter().cloned().map(SinkSettings::from).collect::<Vec<_>>()).await;
    }

    /// [`Sinks::replace`] with all settings.
    pub async fn run_only(&self, all: &[SinkSettings]) {
        let is_drained = self.is_drained.lock().await;
        if *is_drained {
            return;
        }
        let before = self.running.lock().clone();
        let (kept, ending): (Vec<_>, Vec<_>) = before.into_iter().partition(|sink| all.contains(&sink.settings));
        join_all(ending.iter().map(|sink| sink.end(Phase::Stopping, STOP_TIMEOUT))).await;
        for sink in ending.iter().filter(|sink| all.iter().all(|it| it.config.name != sink.settings.config.name)) {
            let SinkStatus { name, lag_ticks, .. } = sink.progress.status();
            tracing::info!(sink = name, unsent_ticks = lag_ticks, "sink was removed; its cursor stays");
        }
        for sink in &kept {
            sink.phase.send_replace(Phase::Running);
        }
        if let Some(log) = &self.parts.log {
            log.unsent().set_sinks(all.iter().filter(|it| it.source.reads_tick_log()).map(|it| &it.config.name));
        }
        if let Some(log) = self.session_log.get() {
            log.unsent.set_sinks(all.iter().filter(|it| it.source == SinkSource::Sessions).map(|it| &it.config.name));
        }

        let keep_or_start = |settings: &SinkSettings| {
            kept.iter().find(|sink| sink.settings == *settings).map_or_else(|| self.start(settings, None), Arc::clone)
        };
        let running = all.iter().map(keep_or_start).collect();
        *self.running.lock() = running;
    }

    pub(crate) async fn restart_at(&self, name: &str, time_us: i64) -> Result<String, String> {
        let is_drained = self.is_drained.lock().await;
        if *is_drained {
            return Err("the node is stopping".to_owned());
        }
        let found = self.running.lock().iter().cloned().enumerate().find(|(_, sink)| sink.settings.config.name == name);
        let (index, sink) = found.ok_or("the node has no sink with this name")?;
        if sink.settings.source == SinkSource::Sessions {
            return Err("a sink of sessions cannot be rewound; rename it to send all records again".to_owned());
        }
        sink.end(Phase::Stopping, STOP_TIMEOUT).await;
        let name = name.to_owned();
        let moved = match (sink.settings.source, self.parts.log.clone()) {
            (SinkSource::Latest, _) => Ok("sends all values again".to_owned()),
            (SinkSource::Bars(_), _) if self.bar_origin.get().is_some_and(|it| it.store.is_some()) => {
                Ok("sends the bars of the store and the memory again".to_owned())
            }
            (SinkSource::Bars(_), _) => Ok("sends the bars of the memory again".to_owned()),
            (_, None) => Err("the node has no tick log".to_owned()),
            (_, Some(log)) => {
                let waiting = blocking(move || move_cursor(&log, &name, time_us)).await;
                waiting.map(|ticks| format!("{ticks} ticks wait")).map_err(|error| error.to_string())
            }
        };
        let started = self.start(&sink.settings, Some(time_us));
        self.running.lock()[index] = started;
        moved
    }

    fn start(&self, settings: &SinkSettings, rewound_to: Option<i64>) -> Arc<Running> {
        let config = &settings.config;
        let logs = Logs { ticks: self.parts.log.clone(), sessions: self.session_log.get().cloned() };
        let progress = Arc::new(Progress::new(config, settings.source, logs.clone(), self.parts.clock.clone()));
        tracing::info!(
            sink = config.name,
            kind = config.destination.kind(),
            what = settings.source.name(),
            "sink starts"
        );
        let (phase, watched) = watch::channel(Phase::Running);
        let abort = self.cancel.child_token();
        let task = SinkTask {
            config: Arc::new(config.clone()),
            connection: settings.connection.clone(),
            time: settings.time,
            source: settings.source,
            session_log: logs.sessions,
            past: BarPast {
                sink: config.name.clone(),
                origin: self.bar_origin.get().cloned().unwrap_or_default(),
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
        Arc::new(Running { settings: settings.clone(), progress, phase, abort })
    }

    /// The status of all sinks, in the order of the configuration.
    #[must_use]
    pub fn status(&self) -> Vec<SinkStatus> {
        self.running.lock().iter().map(|sink| sink.progress.status()).collect()
    }

    /// The sinks that have not sent all records of the session log, each with the number that it has left.
    #[must_use]
    pub fn unsent_sessions(&self) -> Vec<(String, u64)> {
        let Some(log) = self.session_log.get() else { return Vec::new() };
        let running = self.running.lock();
        let sinks = running.iter().filter(|sink| sink.settings.source == SinkSource::Sessions);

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
                // `unsent_sessions` has these, also after a drain that was aborted.
                Some(1..) if sink.settings.source == SinkSource::Sessions => {}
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
