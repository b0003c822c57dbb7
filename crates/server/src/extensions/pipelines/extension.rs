//! Starts, reloads and drains the pipelines of a node.

use std::{sync::Arc, time::Duration};

use async_trait::async_trait;
use tickwire_market::Clock;
use tickwire_pubsub::requests::Handlers;
use tickwire_sinks::{
    log::TickLog,
    sink::{Connect, NodeValues, SinkParts, Sinks},
};
use tickwire_sources::{SourceSeams, Sources, unstable::with_bookmarks};
use tokio::task::spawn_blocking;

use super::{admin, rewind::Rewind, sink_bars};
use crate::{
    extension::{Extension, Phase, Registry},
    node::Node,
    runtime::lifecycle::Tasks,
};

#[derive(Debug)]
pub(super) struct Pipelines {
    pub(super) sources: Arc<Sources>,
    /// `None` without `tick_log.path`.
    pub(super) tick_log: Option<TickLog>,
    pub(super) sinks: Arc<Sinks>,
}

/// The sinks run among the `root` tasks, because a drain waits for them while the other tasks end.
pub(crate) fn register(tick_log: Option<TickLog>, root: &Tasks, node: &Node, registry: &mut Registry) {
    let values = NodeValues {
        market: node.market.clone(),
        bars: node.quotes.bars.clone(),
        trade_bars: node.quotes.trade_bars.clone(),
    };
    let parts = SinkParts {
        log: tick_log.clone(),
        market: Arc::new(values),
        connect: Connect::default(),
        clock: Clock::system(),
    };
    let sinks = Arc::new(Sinks::new(parts, root.tracker().clone(), root.cancelled().clone()));
    sink_bars::connect(&sinks, &node.bars);
    let sources = Sources::new(SourceSeams {
        market: node.market.clone(),
        peers: node.peers.clone(),
        tasks: node.lifecycle.backend.tracker().clone(),
        cancel: node.lifecycle.backend.cancelled().clone(),
        clock: Clock::system(),
    });
    let folder = tick_log.as_ref().map(TickLog::folder).or_else(|| node.persistence.folder());
    let sources = Arc::new(with_bookmarks(sources, folder.map(|folder| folder.join("bookmarks.json"))));
    let pipelines = Arc::new(Pipelines { sources, tick_log, sinks });
    registry.admin.push(admin::routes(Arc::clone(&pipelines)));
    registry.extensions.push(pipelines);
}

#[async_trait]
impl Extension for Pipelines {
    async fn enter(&self, phase: Phase<'_>, node: &Arc<Node>) {
        let settings = node.settings.load();
        let departure = &node.lifecycle.departure;
        let replace_sources = || tickwire_sources::unstable::replace(&self.sources, &settings.extra.sources);
        match phase {
            // A new sink must not skip the first quote.
            Phase::Loaded | Phase::Reloading => {
                tickwire_sinks::unstable::replace(&self.sinks, &settings.extra.sinks).await
            }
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
            Phase::Ended if let Some(log) = self.tick_log.clone() => drop(spawn_blocking(move || log.close()).await),
            _ => {}
        }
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
        let Some(log) = &self.tick_log else { return };
        log.flush().await;
        while self.has_unsent_ticks(node) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn has_unsent_ticks(&self, node: &Node) -> bool {
        let status = self.sinks.status();
        let is_done = |name: &str| status.iter().any(|sink| sink.name == name && sink.lag_ticks == Some(0));
        node.settings.load().extra.sinks.iter().any(|sink| sink.config.what.reads_log() && !is_done(&sink.config.name))
    }
}
