//! Delayed data: each node publishes the ticks of its own log again, under the names of their copies, when their delay has passed.
//!
//! The rules are in the module `delay` of the crate `sinks`, and those of checkpoints in the market. Here, one
//! [`Repeater`] for each log and delay runs them. A draining node [hands its waiting ticks over](handover).

#![allow(missing_docs, missing_debug_implementations, reason = "only the crates of a node use these items")]

mod handover;
mod logs;
pub mod metrics;
mod repeater;
pub mod wire;

use std::{collections::BTreeMap, future::ready, sync::Arc, time::Duration};

use ::metrics::gauge;
use futures_util::future::BoxFuture;
use tickwire_node::{
    Node,
    extension::{Extension, Phase, Registry},
    operate::observe::Observable,
};
use tickwire_pubsub::{requests::Handlers, ticks_every};
use tickwire_runtime::lifecycle::Check;
use tickwire_sinks::{LogState, log::TickLog};

#[cfg(doc)]
use self::repeater::Repeater;
use self::{
    logs::Logs,
    wire::{DelayRequest, HandedTicks},
};

/// How often a node asks which of its peers are there, and for the checkpoints that its copies need.
const ROLL_CALL: Duration = Duration::from_secs(1);

/// How often a node logs the checkpoints that are due.
const CHECKPOINT_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug)]
struct Delayed(Arc<Logs>);

/// Does nothing without `market.delay`.
pub fn register(log: Option<&TickLog>, node: &Node, registry: &mut Registry) -> std::io::Result<()> {
    let delays = &node.settings.load().extra.delays;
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
        let problem = self.0.repeaters().iter().find_map(|repeater| repeater.problem(&self.0.core.market));
        vec![Check::optional("delayed data", problem)]
    }

    /// A repeater that hangs could not set its own gauge.
    fn metrics(&self, _: &mut String) {
        let mut lags = BTreeMap::<Duration, Duration>::new();
        for repeater in self.0.repeaters() {
            let lag = lags.entry(repeater.delay).or_default();
            *lag = repeater.lateness(&self.0.core.market).max(*lag);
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
                let instruments = Arc::clone(&settings.load().extra.instruments);
                if !Arc::ptr_eq(&listed, &instruments) {
                    logs.list(&instruments);
                }
                listed = instruments;
                logs.core.market.log_checkpoints();
            }
        });
        node.supervise("tick logs of peers", &self.0, async |logs, cancel| {
            let mut ticks = ticks_every(ROLL_CALL);
            while cancel.run_until_cancelled(ticks.tick()).await.is_some() {
                cancel.run_until_cancelled(logs.call_roll()).await;
                logs.remove_published().await;
            }
        });
    }

    /// A node that retires must not keep a tick. Without an heir, it waits until it has published them all.
    async fn finish(&self) {
        if self.0.is_stopped() {
            while *self.0.own_state.lock() != LogState::Finished {
                tokio::time::sleep(ROLL_CALL).await;
                handover::leave(&self.0, false).await;
            }
            return;
        }

        self.0.main.flush().await;
        let ends: Vec<_> = self.0.repeaters().into_iter().map(|repeater| (repeater.log.end(), repeater)).collect();
        let mut ticks = ticks_every(Duration::from_millis(100));
        while ends.iter().any(|(end, repeater)| repeater.queue.lock().cursor() < *end) {
            ticks.tick().await;
        }

        self.0.stop().await;
        *self.0.own_state.lock() = LogState::Finished;
        // The other nodes must hear this, or they would mark gaps.
        tokio::time::sleep(2 * ROLL_CALL).await;
    }
}
