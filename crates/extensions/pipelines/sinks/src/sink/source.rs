//! Where the rows of a sink come from.

use std::sync::Arc;

use tickwire_market::bars::Interval;

use super::What;
use crate::{
    log::{Position, TickLog},
    session_log::SessionLog,
};

/// The setting `what`. Unlike the released [`What`], it can get further variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SinkSource {
    /// Each quote of the tick log.
    Quotes,
    /// Each trade, correction and cancellation of the tick log.
    Trades,
    /// The whole value of each symbol that has changed.
    Latest,
    /// The complete bars of an interval.
    Bars(Interval),
    /// The start and the end of each session.
    Sessions,
    /// Each value of a named field in the tick log.
    Fields,
}

impl SinkSource {
    /// The value of the setting.
    #[must_use]
    pub fn name(self) -> &'static str {
        self.released().map_or(if self == Self::Fields { "fields" } else { "sessions" }, What::name)
    }

    /// Whether the rows come from the tick log.
    #[must_use]
    pub fn reads_tick_log(self) -> bool {
        self == Self::Fields || self.released().is_some_and(What::reads_log)
    }

    /// The same source as a `What`, if that has a variant for it.
    #[must_use]
    pub fn released(self) -> Option<What> {
        match self {
            Self::Quotes => Some(What::Quotes),
            Self::Trades => Some(What::Trades),
            Self::Latest => Some(What::Latest),
            Self::Bars(interval) => Some(What::Bars(interval)),
            Self::Sessions | Self::Fields => None,
        }
    }
}

impl From<What> for SinkSource {
    fn from(what: What) -> Self {
        match what {
            What::Quotes => Self::Quotes,
            What::Trades => Self::Trades,
            What::Latest => Self::Latest,
            What::Bars(interval) => Self::Bars(interval),
        }
    }
}

/// The logs that a node has.
#[derive(Debug, Clone)]
pub(super) struct Logs {
    pub(super) ticks: Option<TickLog>,
    pub(super) sessions: Option<Arc<SessionLog>>,
}

impl Logs {
    /// The end of the log from which a source reads.
    pub(super) fn end_of(&self, source: SinkSource) -> Option<Position> {
        match source {
            SinkSource::Quotes | SinkSource::Trades | SinkSource::Fields => self.ticks.as_ref().map(TickLog::end),
            SinkSource::Sessions => self.sessions.as_deref().map(SessionLog::end),
            SinkSource::Latest | SinkSource::Bars(_) => None,
        }
    }
}
