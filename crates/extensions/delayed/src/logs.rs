//! The tick logs from which the delayed copies get their ticks: those on this node, and what it knows about those of
//! its peers.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tickwire_delay_rules::{AbsentLogs, DelayReader, Inheritance, LogState, TickPlace};
use tickwire_market::{Delays, Instruments, Moment, Symbol};
use tickwire_node::Core;
use tickwire_pubsub::{NodeId, RequestError, requests::CallError};
use tickwire_runtime::telemetry;
use tickwire_sinks::log::{LogError, TickLog};
use tokio::task::spawn_blocking;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    republisher::Republisher,
    wire::{DelayAnswer, DelayRequest},
};

/// How long another node may take to answer.
const DEADLINE: Duration = Duration::from_secs(2);

/// The most symbols in one request.
const SYMBOLS_MAX: usize = 5_000;

/// An inherited log gets no more ticks after this pause, because its node has given up or is gone.
const HANDOVER_PAUSE_MAX: Duration = Duration::from_mins(1);

#[derive(Debug)]
pub(super) struct Logs {
    pub(super) core: Arc<Core>,
    pub(super) delays: Delays,
    pub(super) main: TickLog,
    own: Vec<Arc<Republisher>>,
    pub(super) inherited: Mutex<Vec<InheritedLog>>,
    pub(super) own_state: Mutex<LogState>,
    absent: Mutex<AbsentLogs>,
    stop: CancellationToken,
    running: TaskTracker,
}

/// The waiting ticks of a node that has drained.
#[derive(Debug, Clone)]
pub(super) struct InheritedLog {
    pub(super) id: u64,
    pub(super) log: TickLog,
    pub(super) republishers: Vec<Arc<Republisher>>,
    pub(super) written_at: Instant,
    stop: CancellationToken,
}

impl Logs {
    /// This blocks on the file system.
    pub(super) fn open(core: Arc<Core>, main: &TickLog, delays: &Delays) -> Result<Self, LogError> {
        let logs = Self {
            stop: core.lifecycle.backend.cancelled().child_token(),
            core,
            delays: delays.clone(),
            main: main.clone(),
            own: open_republishers(main, delays, 0)?,
            inherited: Mutex::default(),
            own_state: Mutex::new(LogState::Running),
            absent: Mutex::default(),
            running: TaskTracker::new(),
        };

        let saved = Inheritance::saved(main)?.into_iter().map(|saved| logs.open_inherited(saved));
        *logs.inherited.lock() = saved.collect::<Result<_, _>>()?;
        Ok(logs)
    }

    /// The same for one inherited log.
    pub(super) fn open_inherited(&self, inheritance: Inheritance) -> Result<InheritedLog, LogError> {
        let log = inheritance.open(&self.main)?;
        let republishers = open_republishers(&log, &self.delays, inheritance.lead_us)?;
        Ok(InheritedLog {
            id: inheritance.id,
            log,
            republishers,
            written_at: Instant::now(),
            stop: self.stop.child_token(),
        })
    }

    pub(super) fn start(self: &Arc<Self>) {
        self.own.iter().for_each(|republisher| self.run(republisher, &self.stop));
        self.inherited.lock().iter().for_each(|inherited| self.start_inherited(inherited));
    }

    pub(super) fn start_inherited(self: &Arc<Self>, inherited: &InheritedLog) {
        inherited.republishers.iter().for_each(|republisher| self.run(republisher, &inherited.stop));
    }

    fn run(self: &Arc<Self>, republisher: &Arc<Republisher>, stop: &CancellationToken) {
        if !republisher.begin() {
            return;
        }
        let part = (Arc::clone(self), Arc::clone(republisher), stop.clone());
        self.core.supervise("delayed ticks", &part, async |(logs, republisher, stop), cancel| {
            logs.running.track_future(republisher.run(&logs, &stop)).await;
            drop(logs);
            cancel.cancelled().await;
        });
    }

    /// The republishers of all logs on this node. Those of the same log are next to each other.
    pub(super) fn republishers(&self) -> Vec<Arc<Republisher>> {
        let inherited = self.inherited.lock();
        inherited.iter().flat_map(|it| &it.republishers).chain(&self.own).cloned().collect()
    }

    /// Stops publishing. Call it before the node leaves its cluster, because it would then consider itself the owner of
    /// all copies.
    pub(super) async fn stop(&self) {
        self.stop.cancel();
        self.running.close();
        self.running.wait().await;
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stop.is_cancelled()
    }

    /// Ends the threads of the inherited logs.
    pub(super) async fn close(&self) {
        let inherited = std::mem::take(&mut *self.inherited.lock());
        let _ = spawn_blocking(move || inherited.iter().for_each(|it| it.log.close())).await;
    }

    /// Deletes the inherited logs whose ticks are all published, or handed over.
    pub(super) async fn remove_published(&self) {
        let is_finished = *self.own_state.lock() == LogState::Finished;
        let is_done = |it: &mut InheritedLog| {
            (is_finished || it.written_at.elapsed() > HANDOVER_PAUSE_MAX)
                && it.republishers.iter().all(|republisher| republisher.queue.lock().cursor() >= it.log.end())
        };
        let done: Vec<_> = self.inherited.lock().extract_if(.., is_done).collect();

        for InheritedLog { log, republishers, stop, .. } in done {
            stop.cancel();
            for republisher in republishers {
                republisher.ended().await;
                // Its task holds it until the node ends, so its queue is emptied to free the memory.
                republisher.skip_to(log.end(), None).await;
            }
            if let Ok(Err(error)) = spawn_blocking(move || Inheritance::remove(&log)).await {
                tracing::warn!(%error, "cannot delete the delayed ticks of another node");
            }
        }
    }

    pub(super) fn answer(&self, sender: &NodeId, request: &DelayRequest) -> DelayAnswer {
        self.mark_own_gaps(&request.gaps);
        self.core.market.request_checkpoints(&request.checkpoints);
        if request.is_finished {
            self.absent.lock().note_finished(&sender.name);
        }
        DelayAnswer { held_back: self.held_back(request, None), state: *self.own_state.lock() }
    }

    /// The index of the first arrival that must wait for another log, on this node or on a peer.
    pub(super) async fn held_back_by_others(&self, asker: &Republisher, arrivals: Vec<TickPlace>) -> Option<usize> {
        let request = DelayRequest { delay: asker.delay, arrivals, ..DelayRequest::default() };
        // The peers are asked first, so that ticks are not missed if a peer hands them to this node in between.
        let elsewhere = self.ask(&request).await;
        elsewhere.into_iter().chain(self.held_back(&request, Some(asker))).min()
    }

    fn held_back(&self, request: &DelayRequest, asker: Option<&Republisher>) -> Option<usize> {
        let is_other = |it: &&Arc<Republisher>| asker.is_none_or(|asker| !std::ptr::eq(asker, Arc::as_ptr(it)));
        let republishers = self.republishers();
        let others = republishers.iter().filter(|it| it.delay == request.delay).filter(is_other);
        others.filter_map(|it| it.queue.lock().held_back(&request.arrivals)).min()
    }

    /// Learns which peers are present, and tells the owners of live symbols which of their copies need a checkpoint.
    pub(super) async fn poll_peers(&self) {
        let disturbed = self.core.market.take_disturbed_copies();
        self.core.market.request_checkpoints(&disturbed);

        let mut parts = disturbed.chunks(SYMBOLS_MAX);
        let first = parts.next().unwrap_or_default();
        for checkpoints in [first].into_iter().chain(parts) {
            self.ask(&DelayRequest { checkpoints: checkpoints.to_vec(), ..DelayRequest::default() }).await;
        }
    }

    /// Returns the index of the first arrival that another node holds back.
    pub(super) async fn ask(&self, request: &DelayRequest) -> Option<usize> {
        let asked_us = Moment::now().unix_us;
        let answers = self.core.peers.ask_others(request, DEADLINE).await;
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
    pub(super) fn incomplete(&self, arrivals: Vec<TickPlace>) -> Vec<Symbol> {
        let absent = self.absent.lock();
        arrivals.into_iter().filter(|it| absent.may_lack_ticks_before(it.accepted_us)).map(|it| it.symbol).collect()
    }

    /// Marks a gap in the bars and trading days of these copies, on all nodes. Their owners then ask for checkpoints.
    pub(super) async fn mark_gaps(&self, mut copies: Vec<Symbol>) {
        copies.sort_unstable();
        copies.dedup();
        for gaps in copies.chunks(SYMBOLS_MAX) {
            self.mark_own_gaps(gaps);
            self.ask(&DelayRequest { gaps: gaps.to_vec(), ..DelayRequest::default() }).await;
        }
    }

    /// Applies a new instruments file. It can give a symbol its first copy, or another delay, whose reader has already
    /// passed some of its ticks. Such copies get a gap and a checkpoint.
    pub(super) fn apply_instruments(&self, instruments: &Instruments) {
        let changed = self.delays.list(instruments);
        let copies: Vec<_> = changed.iter().filter_map(|symbol| self.delays.copy_of(symbol.as_str())).collect();
        self.mark_own_gaps(&copies);
        self.core.market.request_checkpoints(&copies);
    }

    fn mark_own_gaps(&self, copies: &[Symbol]) {
        for copy in copies {
            self.core.quotes.bars.mark_gap(copy);
            self.core.quotes.trade_bars.mark_gap(copy);
            self.core.market.mark_day(copy);
        }
    }
}

fn open_republishers(log: &TickLog, delays: &Delays, lead_us: u64) -> Result<Vec<Arc<Republisher>>, LogError> {
    let readers = DelayReader::open_all(log, delays, Moment::now().unix_us)?;
    Ok(readers.into_iter().map(|reader| Arc::new(Republisher::new(log, reader, lead_us))).collect())
}
