//! A thread that runs scripts. It divides its CPU time fairly between them, so that a slow script delays no other.

use std::{
    sync::{
        Arc, Weak,
        mpsc::{Receiver, RecvTimeoutError},
    },
    time::{Duration, Instant},
};

use tickwire_logic::{Budget, Hook, thread_time};
use tickwire_market::SignedSymbols;
use tickwire_runtime::compute::set_nice;

use super::{Message, QuoteBatch, Runner, Script, ThreadKind, queue::ScriptQueue};
use crate::settings::LogicConfig;

/// Sockets, quotes and the compute threads come first when the processor is busy.
const NICE: i32 = 10;

/// How often the thread looks for clients that have waited too long, while any wait.
const SWEEP: Duration = Duration::from_millis(50);

/// The most messages that are received between two calls, so that a flood of them cannot keep the thread from running
/// calls.
const MESSAGES_PER_TURN: usize = 1_024;

pub(super) struct ScriptThread {
    thread: ThreadKind,
    config: LogicConfig,
    signed: SignedSymbols,
    runner: Weak<Runner>,
    queues: Vec<ScriptQueue>,
    budget: Budget,
    /// The CPU time of the thread that has been charged.
    charged: Duration,
    sweep_at: Instant,
}

impl ScriptThread {
    pub(super) fn new(thread: ThreadKind, config: LogicConfig, signed: SignedSymbols, runner: Weak<Runner>) -> Self {
        let budget = Budget::default();
        Self {
            thread,
            config,
            signed,
            runner,
            queues: Vec::new(),
            budget,
            charged: Duration::ZERO,
            sweep_at: Instant::now(),
        }
    }

    pub(super) fn run(mut self, messages: &Receiver<Message>) {
        set_nice(NICE);
        loop {
            messages.try_iter().take(MESSAGES_PER_TURN).for_each(|message| self.receive(message));
            let now = Instant::now();
            if now >= self.sweep_at {
                self.sweep_at = now + SWEEP;
                self.queues.iter_mut().for_each(|queue| queue.refuse_late(now));
            }
            let message = match self.next(now) {
                Ok(index) => {
                    self.call(index, now);
                    continue;
                }
                Err(Some(at)) => messages.recv_timeout(at.saturating_duration_since(now)),
                Err(None) => messages.recv().map_err(RecvTimeoutError::from),
            };
            match message {
                Ok(message) => self.receive(message),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    /// Of the queues that may run now, chooses the one whose script has used the least CPU time. If there is none, the
    /// error says when to look again.
    ///
    /// A script may run if the thread's budget has time left, or if the script has not used up its equal part of that
    /// budget.
    fn next(&self, now: Instant) -> Result<usize, Option<Instant>> {
        let may_run_at = |queue: &ScriptQueue| {
            let affordable_at = self.budget.free_at().min(queue.budget.free_at());
            queue.due_at(now).map(|due| affordable_at.map_or(due, |at| at.max(due)))
        };
        let ready = self.queues.iter().enumerate().filter(|(_, queue)| may_run_at(queue).is_some_and(|at| at <= now));
        ready.min_by_key(|(_, queue)| queue.budget.free_at()).map(|(index, _)| index).ok_or_else(|| {
            let sweep_at = self.queues.iter().any(ScriptQueue::has_calls).then_some(self.sweep_at);
            self.queues.iter().filter_map(may_run_at).chain(sweep_at).min()
        })
    }

    fn call(&mut self, index: usize, now: Instant) {
        let fraction = self.config.cpu / 2.0;
        let own_fraction = fraction / self.queues.len() as f64;
        let queue = &mut self.queues[index];
        let stats = queue.run_next(now);
        let used = thread_time();
        let took = used.saturating_sub(std::mem::replace(&mut self.charged, used));
        let now = Instant::now();
        stats.iter().for_each(|stats| stats.record(took));
        self.budget.charge(took, fraction, now);
        queue.budget.charge(took, own_fraction, now);
        // A script may have used time that no other script wanted. That must not lock it out later.
        queue.budget.limit(now + took.div_f64(own_fraction).max(Duration::from_secs(1)));
    }

    fn receive(&mut self, message: Message) {
        match message {
            Message::Call(job) => self.queue_of(&Arc::clone(&job.script)).push(job),
            Message::Batch(script, batch) => self.queue_of(&script).open(*batch),
            Message::Applied(script, key) => self.queue_of(&script).applied(&key),
            Message::Quotes(batch) => self.take_quotes(&batch),
            Message::Changed => {
                self.queues.iter_mut().for_each(ScriptQueue::drop_obsolete_instances);
                self.queues.retain(|queue| queue.has_calls() || queue.script.running().versions().next().is_some());
            }
        }
    }

    fn take_quotes(&mut self, batch: &QuoteBatch) {
        let scripts = self.runner.upgrade().map(|runner| runner.all()).unwrap_or_default();
        for script in scripts.values().filter(|script| script.running().has(Hook::Quote)) {
            self.queue_of(script).offer_quotes(batch);
        }
        // Conflating quotes is the node's work, so it is not charged to the next script that runs.
        self.charged = thread_time();
    }

    fn queue_of(&mut self, script: &Arc<Script>) -> &mut ScriptQueue {
        let index = self.queues.iter().position(|queue| Arc::ptr_eq(&queue.script, script)).unwrap_or_else(|| {
            self.queues.push(ScriptQueue::new(Arc::clone(script), self.thread, self.config, self.signed.clone()));
            self.queues.len() - 1
        });
        &mut self.queues[index]
    }
}
