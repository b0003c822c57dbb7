//! Opens the tick log and the session log.

use std::sync::Arc;

use tickwire_config::Config;
use tickwire_market::TickRecorder;
use tickwire_pubsub::PubSub;
use tickwire_sinks::{
    log::{LogError, TickLog},
    session_log::SessionLog,
};

use crate::settings::PipelineSettings;

/// The logs of a node. They are opened before the rest of it, because the market records its ticks from the start.
#[derive(Debug)]
pub struct Logs {
    /// `None` without `tick_log.path`.
    pub ticks: Option<TickLog>,
    /// `None` without `sessions.path`.
    pub(crate) sessions: Option<Arc<SessionLog>>,
}

/// A log cannot be opened.
#[derive(Debug)]
pub struct OpenError {
    /// Names the log for operators.
    pub log: &'static str,
    pub cause: LogError,
}

impl Logs {
    /// Opens the logs that are configured. This blocks on the file system.
    pub fn open(config: &Config, pubsub: &PubSub) -> Result<Self, OpenError> {
        let settings = config.extension::<PipelineSettings>();

        let ticks = settings.tick_log.clone().map(|config| TickLog::open(config, pubsub.pressure())).transpose();
        let ticks = ticks.map_err(|cause| OpenError { log: "the tick log", cause })?;

        let sessions = settings.session_log.as_ref().map(SessionLog::open).transpose();
        let sessions = sessions.map_err(|cause| OpenError { log: "the records in sessions.path", cause })?;

        Ok(Self { ticks, sessions: sessions.map(Arc::new) })
    }

    /// The tick log, as the market sees it.
    pub fn recorder(&self) -> Option<Arc<dyn TickRecorder>> {
        self.ticks.clone().map(|log| Arc::new(log) as _)
    }
}
