//! Items that only the crates of Tickwire use. They may change in any release.

use std::{fmt::Debug, sync::Arc};

use tickwire_connectors::ConnectionOptions;
use tickwire_market::{
    Symbol,
    bars::{AnyBar, BarPrice, BarsQuery},
};

use crate::sink::{SinkConfig, Sinks};
pub use crate::{
    delay::{
        AbsentLogs, CopyRecords, DelayMutation, DelayQueue, DelayReader, DelayedTick, Inheritance, LogState,
        LoggedTick, Losses, TickPlace, WaitingTicks,
    },
    session_log::{SessionClient, SessionLog, SessionLogConfig},
    sink::{
        delivery::{Delivery, NoRowAccepted, RefusedRow},
        source::SinkSource,
    },
};

tickwire_faults::mutations! {
    /// A deliberate bug in the delivery of rows. The simulator must find each of them.
    #[non_exhaustive]
    SinkMutation:

    /// A request of which the receiver has taken a part is sent again whole.
    ConfirmedRowsRepeated,
    /// Only the rows before the first failed one count as confirmed.
    LaterConfirmationsIgnored,
    /// The rows before the last confirmed one count as confirmed.
    FailedRowsSkipped,
}

/// All settings of a sink.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SinkSettings {
    /// The settings that programs can build.
    pub config: SinkConfig,
    /// For a broker.
    pub connection: ConnectionOptions,
    /// For the line protocol.
    pub time: PointTime,
    /// Where the rows come from. It takes the place of `config.what`.
    pub source: SinkSource,
}

impl From<SinkConfig> for SinkSettings {
    fn from(config: SinkConfig) -> Self {
        Self { source: config.what.into(), config, connection: ConnectionOptions::default(), time: PointTime::Accepted }
    }
}

/// The time of a quote or a trade in the line protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PointTime {
    /// When the node accepted it.
    Accepted,
    /// Its `ts`, which a repeat has too.
    Published,
}

/// The bars in the stores of the cluster.
pub trait StoredBars: Debug + Send + Sync {
    /// The newest bars of a query, oldest first. `None` if a store does not answer. This blocks.
    fn read(&self, symbol: &Symbol, price: BarPrice, query: BarsQuery) -> Option<Vec<AnyBar>>;
    /// Until when a sink has sent all bars. A new sink begins with `default_us`. `None` if the store does not answer. This blocks.
    fn sent_until(&self, sink: &str, default_us: i64) -> Option<i64>;
    /// Saves a later time. If that fails, a restart repeats more bars. This blocks.
    fn set_sent_until(&self, sink: &str, time_us: i64);
}

/// The store and the kind of the node, for its sinks of bars.
#[derive(Debug, Clone, Default)]
pub struct BarOrigin {
    /// `None` without a store.
    pub store: Option<Arc<dyn StoredBars>>,
    /// Whether no symbol can come from another node.
    pub is_single_node: bool,
}

impl BarOrigin {
    /// Applies to the sinks that start afterwards.
    pub fn give_to(self, sinks: &Sinks) {
        sinks.bar_origin.get_or_init(|| self);
    }
}

impl Sinks {
    /// Gives the session records to the sinks that start afterwards.
    pub fn read_sessions_from(&self, log: Arc<SessionLog>) {
        self.session_log.get_or_init(|| log);
    }

    /// Lets a sink continue at a time. Returns the result in words.
    ///
    /// # Errors
    /// The reason why the sink stays where it is.
    pub async fn rewind(self: Arc<Self>, name: String, time_us: i64) -> Result<String, String> {
        // The sink must start again even if the caller leaves.
        let task = self.tracker.clone().spawn(async move { self.restart_at(&name, time_us).await });
        task.await.map_err(|_| "internal error; see the server log")?
    }
}
