//! Runs the scripts of a node on two threads: one for the hooks that clients wait for, and one for the others.
//!
//! This module only takes calls and returns their answers. `logic` decides which versions run, and applies their effects.

mod batch;
mod devices;
mod guards;
mod job;
mod members;
mod metrics;
mod payloads;
mod queue;
mod script;
mod stats;
mod thread;

use std::{
    collections::BTreeMap,
    fmt, io,
    sync::{Arc, OnceLock, atomic::Ordering::Relaxed, mpsc, mpsc::Sender},
};

use arc_swap::ArcSwap;
use hashbrown::HashMap;
use tickwire_access::authorizer::GuardRefusal;
use tickwire_config::logic::LogicConfig;
use tickwire_logic::{Call, Hook, QuoteValue, STACK_BYTES};
use tickwire_market::{SignedSymbols, Symbol};
use tokio::sync::oneshot;

use self::{batch::OpenBatch, devices::EarlyMessages, thread::ScriptThread};
pub(crate) use self::{
    batch::{Attempt, Batch},
    guards::{Admission, GuardedMessage, canonical, client_of},
    job::{Answered, Caller, Job, Release, Verdict},
    members::{Member, Recording},
    script::{Running, Script, Version, VersionStates},
    stats::{Outcome, Stats, Withdrawal},
};

/// The scripts of a node.
pub struct Scripts {
    pub config: LogicConfig,
    pub signed: SignedSymbols,
    by_name: ArcSwap<BTreeMap<Arc<str>, Arc<Script>>>,
    /// The topics of the states that running versions use, and whether they are private.
    trusted: ArcSwap<HashMap<String, bool>>,
    /// A node without scripts has no threads for them.
    threads: OnceLock<[Sender<Message>; 2]>,
    early: EarlyMessages,
}

/// One of the two threads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// The guards, and `leave`, which must not overtake them.
    Guards,
    Hooks,
}

impl Lane {
    fn of(hook: Hook) -> Self {
        if hook.is_guard() || hook == Hook::Leave { Self::Guards } else { Self::Hooks }
    }
}

/// A message to a thread.
enum Message {
    Call(Box<Job>),
    /// Calls must be added to a draft.
    Batch(Arc<Script>, Box<OpenBatch>),
    /// The changes of a call are applied, so the next call of its topic, symbol or device can run.
    Applied(Arc<Script>, job::Key),
    Quotes(QuoteBatch),
    /// Versions have changed, so copies may be obsolete.
    Changed,
}

/// The updates of all symbols since the last batch.
#[derive(Debug)]
pub(crate) struct QuoteBatch {
    pub(crate) quotes: Vec<QuoteValue>,
    /// Symbols that the market has removed.
    pub(crate) gone: Vec<Symbol>,
    pub(crate) delays: tickwire_market::Delays,
    /// It is dropped when the thread has taken the batch. Only one batch is on its way at a time.
    pub(crate) _taken: oneshot::Sender<()>,
}

impl Scripts {
    pub fn new(config: LogicConfig, signed: SignedSymbols) -> Self {
        Self {
            signed,
            config,
            by_name: ArcSwap::default(),
            trusted: ArcSwap::default(),
            threads: OnceLock::new(),
            early: EarlyMessages::default(),
        }
    }

    /// The script with this name, if the node has it.
    pub fn find(&self, name: &str) -> Option<Arc<Script>> {
        self.by_name.load().get(name).map(Arc::clone)
    }

    /// All scripts, by name.
    pub fn all(&self) -> Arc<BTreeMap<Arc<str>, Arc<Script>>> {
        self.by_name.load_full()
    }

    /// Adds a script, or announces that its versions have changed. Only one task may call this and [`remove`](Self::remove).
    ///
    /// # Errors
    /// If the threads cannot be started.
    pub fn update(self: &Arc<Self>, script: &Arc<Script>, running: Running) -> io::Result<()> {
        if self.threads.get().is_none() {
            let threads = [self.start_thread(Lane::Guards)?, self.start_thread(Lane::Hooks)?];
            self.threads.get_or_init(|| threads);
        }
        script.set_running(running);
        self.change(|all| drop(all.insert(Arc::clone(&script.name), Arc::clone(script))));
        Ok(())
    }

    /// Removes a script. Its waiting calls are refused.
    pub fn remove(&self, script: &Script) {
        script.set_running(Running::default());
        self.change(|all| drop(all.remove(&script.name)));
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<Arc<str>, Arc<Script>>)) {
        let mut all = (*self.all()).clone();
        change(&mut all);
        let mut trusted = HashMap::<String, bool>::new();
        for running in all.values().map(|script| script.running()) {
            for manifest in running.versions().map(|version| version.manifest()) {
                for state in &manifest.states {
                    *trusted.entry(format!("state:{state}")).or_default() |= manifest.private.contains(state);
                }
            }
        }
        self.trusted.store(Arc::new(trusted));
        self.by_name.store(Arc::new(all));
        self.send(Lane::Guards, Message::Changed);
        self.send(Lane::Hooks, Message::Changed);
    }

    /// The thread ends when the scripts are dropped.
    #[expect(
        clippy::disallowed_methods,
        reason = "each script limits its waiting calls, and all other messages belong to one of them"
    )]
    fn start_thread(self: &Arc<Self>, lane: Lane) -> io::Result<Sender<Message>> {
        let (sender, messages) = mpsc::channel();
        let scripts = Arc::downgrade(self);
        let config = self.config;
        let signed = self.signed.clone();
        let name = if lane == Lane::Guards { "logic-guards" } else { "logic-hooks" };
        let builder = std::thread::Builder::new().name(name.to_owned()).stack_size(STACK_BYTES);
        builder.spawn(move || ScriptThread::new(lane, config, signed, scripts).run(&messages))?;
        Ok(sender)
    }

    fn send(&self, lane: Lane, message: Message) {
        // Without a thread, the message is dropped, and a waiting client is refused.
        let _ = self.threads.get().map(|threads| threads[lane as usize].send(message));
    }

    /// Queues a call. The caller gets its verdict exactly once, perhaps before this returns.
    pub fn call(&self, script: &Arc<Script>, call: Call, caller: Caller) {
        self.submit(Job::new(script, call, caller));
    }

    fn submit(&self, job: Box<Job>) {
        let lane = Lane::of(job.call.hook());
        match job.is_admitted() {
            true => self.send(lane, Message::Call(job)),
            false => job.give_up(),
        }
    }

    /// Queues a call, and waits for its verdict.
    pub fn ask(&self, script: &Arc<Script>, call: Call) -> impl Future<Output = Verdict> + use<> {
        self.ask_job(Job::new(script, call, Caller::Nobody))
    }

    /// Like [`ask`](Self::ask), for a job without a caller.
    pub(crate) fn ask_job(&self, mut job: Box<Job>) -> impl Future<Output = Verdict> + use<> {
        let (sender, verdict) = oneshot::channel();
        job.caller = Caller::anywhere(move |verdict, _| drop(sender.send(verdict)));
        self.submit(job);
        async move { verdict.await.unwrap_or(Err(GuardRefusal::Unavailable)) }
    }

    /// Adds calls of a batch to its draft. A call runs again if it would read other values now. `None` if the node ends.
    pub async fn fill(&self, script: &Arc<Script>, lane: Lane, batch: Batch) -> Option<Batch> {
        let (done, filled) = oneshot::channel();
        self.send(lane, Message::Batch(Arc::clone(script), Box::new(OpenBatch::new(batch, done))));
        filled.await.ok()
    }

    /// Answers a call whose changes are written or cancelled, queues its other effects, and lets the next call run.
    pub(crate) async fn finish_attempt(&self, Attempt { job, version, verdict, effects, .. }: Attempt) {
        let script = Arc::clone(&job.script);
        let lane = Lane::of(job.call.hook());
        let key = job.key();
        match (version, verdict) {
            (Some(version), Ok(answer)) => {
                version.stats.effects_applied.fetch_add((effects.len() - effects.others.len()) as u64, Relaxed);
                // The receiver ends only with the node.
                let _ = script.effects.send(Answered::new(job, version, answer, effects.others)).await;
            }
            (_, verdict) => job.finish(verdict, Release::default()),
        }
        self.send(lane, Message::Applied(script, key));
    }

    pub(crate) fn offer_quotes(&self, batch: QuoteBatch) {
        self.send(Lane::Hooks, Message::Quotes(batch));
    }
}

impl fmt::Debug for Scripts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.all().keys()).finish()
    }
}
