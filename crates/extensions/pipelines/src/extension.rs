//! Starts, reloads and drains the pipelines of a node.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use tickwire_market::Clock;
use tickwire_node::{
    Node,
    extension::{Extension, Phase, Registry},
};
use tickwire_pubsub::requests::Handlers;
use tickwire_runtime::lifecycle::Tasks;
use tickwire_sinks::{
    log::TickLog,
    session_log::SessionLog,
    sink::{Connect, NodeValues, SinkParts, Sinks, What},
};
use tickwire_sources::{SourceSeams, Sources};
use tokio::task::spawn_blocking;

use super::{Logs, admin, metrics, rewind::Rewind, session_records::SessionRecords, sink_bars};
use crate::settings::PipelineSettings;

#[derive(Debug)]
pub(super) struct Pipelines {
    pub(super) sources: Arc<Sources>,
    /// `None` without `tick_log.path`.
    pub(super) tick_log: Option<TickLog>,
    pub(super) sinks: Arc<Sinks>,
    /// `None` without `sessions.path`.
    sessions: Option<SessionRecords>,
}

/// Adds the feeds from message brokers, the sinks, `POST /rewind` and their metrics to a node.
///
/// The sinks run among the `root` tasks, because a drain waits for them while the other tasks end.
pub fn register(logs: Logs, root: &Tasks, node: &Node, registry: &mut Registry) {
    metrics::describe();

    let Logs { ticks: tick_log, sessions: session_log } = logs;
    let values = NodeValues {
        market: node.market.clone(),
        bars: node.quotes.bars.clone(),
        trade_bars: node.quotes.trade_bars.clone(),
    };
    let parts = SinkParts {
        log: tick_log.clone(),
        session_log: session_log.clone(),
        market: Arc::new(values),
        bar_origin: sink_bars::origin(&node.bars),
        connect: Connect::default(),
        clock: Clock::system(),
    };
    let sinks = Arc::new(Sinks::new(parts, root.tracker().clone(), root.cancelled().clone()));
    let sessions = session_log.map(|log| SessionRecords { log, node: Arc::clone(&node.peers.local().name) });
    if let Some(sessions) = &sessions {
        node.user_sessions.recorder.get_or_init(|| Box::new(sessions.clone()));
        node.supervise("session records", sessions, SessionRecords::run);
    }
    let sources = Sources::new(SourceSeams {
        market: node.market.clone(),
        peers: node.peers.clone(),
        tasks: node.lifecycle.backend.tracker().clone(),
        cancel: node.lifecycle.backend.cancelled().clone(),
        clock: Clock::system(),
    });
    let directory = tick_log.as_ref().map(TickLog::directory).or_else(|| node.persistence.data_directory());
    let sources = Arc::new(sources.with_bookmarks(directory.map(|directory| directory.join("bookmarks.json"))));
    let pipelines = Arc::new(Pipelines { sources, tick_log, sinks, sessions });
    registry.admin.push(admin::routes(Arc::clone(&pipelines)));
    registry.extensions.push(pipelines);
}

impl Extension for Pipelines {
    fn enter<'a>(&'a self, phase: Phase<'a>, node: &'a Arc<Node>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let settings = node.settings.load();
            let pipelines = settings.config.extension::<PipelineSettings>();
            let departure = &node.lifecycle.departure;
            let replace_sources = || self.sources.replace(&pipelines.sources, tickwire_connectors::connector);
            if let Some(sessions) = &self.sessions
                && matches!(phase, Phase::Retiring | Phase::Left(_) | Phase::Ended)
            {
                // The clients are gone, and the sinks must still find their last records.
                sessions.on_disk(SessionLog::close).await;
                if matches!(phase, Phase::Ended) {
                    sessions.report_undelivered(&self.sinks, &node.lifecycle.stop);
                }
            }
            match phase {
                // A new sink must not skip the first quote.
                Phase::Loaded | Phase::Reloading => self.sinks.replace(&pipelines.sinks).await,
                Phase::Joined => {
                    node.supervise("feeds from brokers", &self.sources, |sources, _| sources.run());
                    replace_sources().await;
                }
                Phase::Reloaded => replace_sources().await,
                Phase::MovingTopics => departure.step("feeds", self.sources.stop()).await,
                Phase::Retiring => departure.step("sinks", self.ticks_sent(node)).await,
                Phase::Left(deadline) => {
                    // A sink needs a moment to report its unsent rows.
                    let timeout = deadline.left().saturating_sub(deadline.reserve() / 2);
                    departure.step("sinks", self.sinks.drain(timeout)).await;
                }
                Phase::Ended if let Some(log) = self.tick_log.clone() => {
                    drop(spawn_blocking(move || log.close()).await)
                }
                _ => {}
            }
        })
    }

    fn serve_peers(&self, handlers: &mut Handlers) {
        self.sources.register(handlers);
        let sources = Arc::clone(&self.sources);
        let sinks = Arc::clone(&self.sinks);
        handlers.serve(move |_, order: Rewind| order.run(Arc::clone(&sources), Arc::clone(&sinks)));
    }
}

impl Pipelines {
    /// The sinks run as usual meanwhile, so an operator can repair or remove one.
    async fn ticks_sent(&self, node: &Node) {
        const POLL_INTERVAL: Duration = Duration::from_millis(100);
        if let Some(log) = &self.tick_log {
            log.flush().await;
        }
        while self.has_unsent_ticks(node) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn has_unsent_ticks(&self, node: &Node) -> bool {
        let status = self.sinks.status();
        let is_done = |name: &str| status.iter().any(|sink| sink.name == name && sink.lag_ticks == Some(0));
        let settings = node.settings.load();
        let sinks = &settings.config.extension::<PipelineSettings>().sinks;
        let mut with_cursor = sinks.iter().filter(|sink| match sink.what {
            What::Quotes | What::Trades | What::Fields => self.tick_log.is_some(),
            What::Sessions => self.sessions.is_some(),
            What::Latest | What::Bars(_) => false,
        });
        with_cursor.any(|sink| !is_done(&sink.name))
    }
}
