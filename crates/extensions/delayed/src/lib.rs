//! Delayed data lets users without a real-time entitlement see a symbol some minutes later. For each live symbol, there
//! is a *delayed copy* under another name, with its own ticker, trades and bars. `docs/delayed-data.md` describes it for
//! users.
//!
//! The tick log serves as the queue, so a long delay needs no memory and survives a restart:
//!
//! - Each node reads its own log, with one `Republisher` for each delay, and publishes the ticks for their copies when
//!   they are due. The crate `delay-rules` decides when that is.
//! - A symbol can move between nodes, so its ticks can be in several logs. In `logs`, the nodes agree on their order.
//! - If ticks are lost, the copy gets a gap, and is repaired from a *checkpoint*: the whole state of the live symbol,
//!   which its owner writes to the tick log on request. The market has the rules for checkpoints.
//! - In `handover`, a draining node gives the ticks that still wait to another node.

#![allow(missing_docs, missing_debug_implementations, reason = "only the crates of a node use these items")]

mod handover;
mod logs;
mod metrics;
mod republisher;
pub mod wire;

use std::{collections::BTreeMap, future::ready, sync::Arc, time::Duration};

use ::metrics::gauge;
use futures_util::future::BoxFuture;
use tickwire_delay_rules::LogState;
use tickwire_node::{
    Node,
    extension::{Extension, Phase, Registry},
    operate::observe::Observable,
};
use tickwire_pubsub::{requests::Handlers, ticks_every};
use tickwire_runtime::lifecycle::Check;
use tickwire_sinks::log::TickLog;

use self::{
    logs::Logs,
    wire::{DelayRequest, HandedTicks},
};

/// How often a node asks which of its peers are there, and for the checkpoints that its copies need.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How often a node logs the checkpoints that are due.
const CHECKPOINT_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
struct Delayed(Arc<Logs>);

/// Adds the extension to a node. Without `market.delay`, it only describes its metrics.
pub fn register(log: Option<&TickLog>, node: &Node, registry: &mut Registry) -> std::io::Result<()> {
    metrics::describe();

    let delays = &node.settings.load().config.delays;
    let Some(log) = log.filter(|_| !delays.is_empty()) else { return Ok(()) };
    let logs = Logs::open(Arc::clone(&node.core), log, delays).map_err(std::io::Error::other)?;
    registry.extensions.push(Arc::new(Delayed(Arc::new(logs))));
    Ok(())
}

impl Extension for Delayed {
    fn enter<'a>(&'a self, phase: Phase<'a>, node: &'a Arc<Node>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let departure = &node.lifecycle.departure;
            match phase {
                Phase::Running => self.start(node),
                Phase::Draining => *self.0.own_state.lock() = LogState::Draining,
                Phase::MovingTopics => {
                    departure.step("delayed ticks", handover::leave(&self.0, departure.is_retirement())).await;
                }
                Phase::Retiring => departure.step("delayed ticks", self.finish()).await,
                Phase::Ended => self.0.close().await,
                _ => {}
            }
        })
    }

    fn serve_peers(&self, handlers: &mut Handlers) {
        let logs = Arc::clone(&self.0);
        handlers.serve(move |sender, request: DelayRequest| ready(logs.answer(sender, &request)));
        let logs = Arc::clone(&self.0);
        handlers.serve(move |_, ticks: HandedTicks| handover::receive(Arc::clone(&logs), ticks));
    }
}

impl Observable for Delayed {
    fn checks(&self) -> Vec<Check> {
        let problem = self.0.republishers().iter().find_map(|republisher| republisher.problem(&self.0.core.market));
        vec![Check::optional("delayed data", problem)]
    }

    /// A republisher that hangs could not set its own gauge.
    fn metrics(&self, _: &mut String) {
        let mut lags = BTreeMap::<Duration, Duration>::new();
        for republisher in self.0.republishers() {
            let lag = lags.entry(republisher.delay).or_default();
            *lag = republisher.lateness(&self.0.core.market).max(*lag);
        }
        for (delay, lag) in lags {
            gauge!(metrics::LAG, "delay" => delay.as_secs().to_string()).set(lag);
        }
    }
}

impl Delayed {
    fn start(&self, node: &Node) {
        self.0.start();
        let part = (Arc::clone(&self.0), node.settings.clone());
        node.supervise("checkpoints for copies", &part, async |(logs, settings), cancel| {
            let mut listed = Arc::default();
            let mut ticks = ticks_every(CHECKPOINT_INTERVAL);
            while cancel.run_until_cancelled(ticks.tick()).await.is_some() {
                let instruments = Arc::clone(&settings.load().config.instruments);
                if !Arc::ptr_eq(&listed, &instruments) {
                    logs.apply_instruments(&instruments);
                }
                listed = instruments;
                logs.core.market.log_checkpoints();
            }
        });
        node.supervise("tick logs of peers", &self.0, async |logs, cancel| {
            let mut ticks = ticks_every(POLL_INTERVAL);
            while cancel.run_until_cancelled(ticks.tick()).await.is_some() {
                cancel.run_until_cancelled(logs.poll_peers()).await;
                logs.remove_published().await;
            }
        });
    }

    /// A node that retires must not keep a tick. Without a successor, it waits until it has published them all.
    async fn finish(&self) {
        if self.0.is_stopped() {
            while *self.0.own_state.lock() != LogState::Finished {
                tokio::time::sleep(POLL_INTERVAL).await;
                handover::leave(&self.0, false).await;
            }
            return;
        }

        self.0.main.flush().await;
        let ends: Vec<_> =
            self.0.republishers().into_iter().map(|republisher| (republisher.log.end(), republisher)).collect();
        let mut ticks = ticks_every(Duration::from_millis(100));
        while ends.iter().any(|(end, republisher)| republisher.queue.lock().cursor() < *end) {
            ticks.tick().await;
        }

        self.0.stop().await;
        *self.0.own_state.lock() = LogState::Finished;
        // The other nodes must hear this, or they would mark gaps.
        tokio::time::sleep(2 * POLL_INTERVAL).await;
    }
}
