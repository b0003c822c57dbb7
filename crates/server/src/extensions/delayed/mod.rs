//! Delayed data: each node publishes the ticks of its own log again, under the names of their copies, when their delay has passed.
//!
//! The rules are in the module `delay` of the crate `sinks`. Here, one [`Repeater`] for each delay runs them. A drain stops the repeaters, and they
//! continue when the node returns. A node that retires waits until they have published everything.

pub(crate) mod metrics;
mod repeater;
pub(crate) mod wire;

use std::{future::ready, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tickwire_market::{Moment, Symbol};
use tickwire_pubsub::{
    RequestError,
    requests::{CallError, Handlers},
    unstable::ticks_every,
};
use tickwire_sinks::{
    log::TickLog,
    unstable::{AbsentLogs, DelayReader, LogState, TickPlace},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{
    repeater::Repeater,
    wire::{DelayAnswer, DelayRequest},
};
use crate::{
    extension::{Extension, Phase, Registry},
    node::{Core, Node},
    operate::observe::Observable,
    runtime::{lifecycle::Check, telemetry},
};

/// How often a node asks which of its peers are there.
const ROLL_CALL: Duration = Duration::from_secs(1);

/// At least this often, the trading states are logged again. A copy would otherwise stay halted if the tick of its resumption were lost.
const STATES_INTERVAL_MAX: Duration = Duration::from_mins(1);

/// How long another node may take to answer.
const DEADLINE: Duration = Duration::from_secs(2);

/// The most symbols in one request.
const GAPS_MAX: usize = 5_000;

#[derive(Debug, Clone)]
struct Delayed {
    log: TickLog,
    repeaters: Arc<[Arc<Repeater>]>,
    cluster: Arc<Cluster>,
    stop: CancellationToken,
    running: TaskTracker,
}

/// The other nodes, as the repeaters see them.
#[derive(Debug)]
struct Cluster {
    core: Arc<Core>,
    own_state: Mutex<LogState>,
    absent: Mutex<AbsentLogs>,
}

/// Does nothing without `market.delay`.
pub(crate) fn register(log: Option<&TickLog>, node: &Node, registry: &mut Registry) -> std::io::Result<()> {
    let delays = &node.settings.load().extra.delays;
    let Some(log) = log.filter(|_| !delays.is_empty()) else { return Ok(()) };
    let readers = DelayReader::open_all(log, delays, Moment::now().unix_us).map_err(std::io::Error::other)?;
    let own_state = Mutex::new(LogState::Running);
    registry.extensions.push(Arc::new(Delayed {
        log: log.clone(),
        repeaters: readers.into_iter().map(Repeater::new).map(Arc::new).collect(),
        cluster: Arc::new(Cluster { core: Arc::clone(&node.core), own_state, absent: Mutex::default() }),
        stop: node.lifecycle.backend.cancelled().child_token(),
        running: TaskTracker::new(),
    }));
    Ok(())
}

impl Extension for Delayed {
    fn enter<'a>(&'a self, phase: Phase<'a>, node: &'a Arc<Node>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let departure = &node.lifecycle.departure;
            match phase {
                Phase::Running => self.start(node),
                Phase::Draining => *self.cluster.own_state.lock() = LogState::Draining,
                Phase::MovingTopics if !departure.is_retirement() => departure.step("delayed ticks", self.stop()).await,
                Phase::Retiring => departure.step("delayed ticks", self.finish()).await,
                _ => {}
            }
        })
    }

    fn serve_peers(&self, handlers: &mut Handlers) {
        let Self { repeaters, cluster, .. } = self.clone();
        handlers.serve(move |_, DelayRequest { delay, arrivals, gaps }| {
            cluster.mark_own_gaps(&gaps);
            let held_back =
                repeaters.iter().find(|it| it.delay == delay).and_then(|it| it.queue.lock().held_back(&arrivals));
            ready(DelayAnswer { held_back, state: *cluster.own_state.lock() })
        });
    }
}

impl Observable for Delayed {
    fn checks(&self) -> Vec<Check> {
        vec![Check::optional("delayed data", self.repeaters.iter().find_map(|repeater| repeater.problem()))]
    }
}

impl Delayed {
    fn start(&self, node: &Node) {
        for repeater in self.repeaters.iter() {
            node.supervise("delayed ticks", &(self.clone(), Arc::clone(repeater)), async |(all, repeater), cancel| {
                all.running.track_future(repeater.run(&all.cluster, &all.stop)).await;
                cancel.cancelled().await;
            });
        }
        let interval = self.repeaters.iter().map(|repeater| repeater.delay).fold(STATES_INTERVAL_MAX, Duration::min);
        node.supervise("halts for copies", &(node.market.clone(), interval), async |(market, interval), cancel| {
            let mut ticks = ticks_every(interval);
            while cancel.run_until_cancelled(ticks.tick()).await.is_some() {
                market.log_trading_states();
            }
        });
        node.supervise("tick logs of peers", &self.cluster, async |cluster, cancel| {
            let mut ticks = ticks_every(ROLL_CALL);
            while cancel.run_until_cancelled(ticks.tick()).await.is_some() {
                cancel.run_until_cancelled(cluster.ask(DelayRequest::default())).await;
            }
        });
    }

    /// This must happen while the node is in its cluster. Afterwards, it would take the copies for its own symbols.
    async fn stop(&self) {
        self.stop.cancel();
        self.running.close();
        self.running.wait().await;
    }

    async fn finish(&self) {
        self.log.flush().await;
        let end = self.log.end();
        let mut ticks = ticks_every(Duration::from_millis(100));
        while self.repeaters.iter().any(|repeater| repeater.queue.lock().cursor() < end) {
            ticks.tick().await;
        }
        self.stop().await;
        *self.cluster.own_state.lock() = LogState::Finished;
        // The other nodes must hear this, or they would mark gaps.
        tokio::time::sleep(2 * ROLL_CALL).await;
    }
}

impl Cluster {
    /// Returns the index of the first arrival that another node holds back.
    async fn ask(&self, request: DelayRequest) -> Option<usize> {
        let asked_us = Moment::now().unix_us;
        let answers = self.core.peers.ask_others(&request, DEADLINE).await;
        let states = answers.iter().filter_map(|it| match &it.answer {
            Ok(answer) => Some((it.node.name.to_string(), answer.state)),
            // The node has no delays, so the symbols that it owns get no copies.
            Err(CallError::NotUnderstood) => {
                telemetry::warn(
                    "delay_not_set",
                    "a node lacks market.delay, so its symbols get no delayed copies",
                    &it.node,
                );
                None
            }
            Err(_) => None,
        });
        self.absent.lock().note(states, asked_us);
        let held_back = answers.iter().filter_map(|it| match &it.answer {
            Ok(answer) => answer.held_back,
            // A node that is only slow may still have earlier ticks.
            Err(error) => matches!(error, CallError::Request(RequestError::Timeout)).then_some(0),
        });
        held_back.min()
    }

    /// The copies whose ticks before these arrivals may be in the log of an absent node.
    fn incomplete(&self, arrivals: Vec<TickPlace>) -> Vec<Symbol> {
        let absent = self.absent.lock();
        arrivals.into_iter().filter(|it| absent.may_lack_ticks_before(it.accepted_us)).map(|it| it.symbol).collect()
    }

    /// Marks the bars of copies, wherever they are.
    async fn mark_gaps(&self, mut copies: Vec<Symbol>) {
        copies.sort_unstable();
        copies.dedup();
        for gaps in copies.chunks(GAPS_MAX) {
            self.mark_own_gaps(gaps);
            self.ask(DelayRequest { gaps: gaps.to_vec(), ..DelayRequest::default() }).await;
        }
    }

    fn mark_own_gaps(&self, copies: &[Symbol]) {
        for copy in copies {
            self.core.quotes.bars.mark_gap(copy);
            self.core.quotes.trade_bars.mark_gap(copy);
            self.core.market.mark_day(copy);
        }
    }
}
