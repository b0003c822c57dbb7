//! Runs the scripts of a node on two threads: one for the hooks that clients wait for, and one for the others.
//!
//! The [`Runner`] only queues calls and returns their results. [`Scripts`](crate::Scripts) decides which versions run,
//! and applies their effects.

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
use tickwire_config::Config;
use tickwire_logic::{Call, Hook, NO_ENGINES, QuoteValue, STACK_BYTES};
use tickwire_market::{Delays, SignedSymbols, Symbol, UpdateTap};
use tokio::sync::oneshot;

use self::{batch::OpenBatch, devices::EarlyMessages, thread::ScriptThread};
pub(crate) use self::{
    batch::{Attempt, Batch},
    guards::{Admission, GuardedMessage, client_of, normalized},
    job::{Answered, CallResult, Caller, Job, Release},
    members::{Member, Recording},
    script::{RunningVersions, Script, Version, VersionStates},
    stats::{Outcome, Rollback, Stats},
};
use crate::settings::LogicConfig;
use crate::tap::QuoteHookTap;

/// The scripts that this node has loaded, and the threads that run them.
pub struct Runner {
    pub(crate) config: LogicConfig,
    pub(crate) signed: SignedSymbols,
    by_name: ArcSwap<BTreeMap<Arc<str>, Arc<Script>>>,
    /// The topics of the states that running versions use, and whether they are private.
    trusted: ArcSwap<HashMap<String, bool>>,
    /// A node without scripts has no threads for them.
    threads: OnceLock<[Sender<Message>; 2]>,
    early: EarlyMessages,
    pub(crate) tap: Arc<QuoteHookTap>,
}

/// One of the two threads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ThreadKind {
    /// The guards, and `leave`, which must not overtake them.
    Guards,
    Hooks,
}

impl ThreadKind {
    fn of(hook: Hook) -> Self {
        if hook.is_guard() || hook == Hook::Leave { Self::Guards } else { Self::Hooks }
    }
}

/// A message to a thread.
enum Message {
    Call(Box<Job>),
    /// The committer asks the thread to fill a batch.
    Batch(Arc<Script>, Box<OpenBatch>),
    /// The changes of a call are applied, so the next call of its topic, symbol or device can run.
    Applied(Arc<Script>, job::Key),
    Quotes(QuoteBatch),
    /// The versions have changed, so some instances may be obsolete.
    Changed,
}

/// The updates of all symbols since the last batch.
#[derive(Debug)]
pub(crate) struct QuoteBatch {
    pub(crate) quotes: Vec<QuoteValue>,
    /// Symbols that the market has removed.
    pub(crate) gone: Vec<Symbol>,
    pub(crate) delays: Delays,
    /// Dropped when the thread has taken the batch. The tap waits for this before it sends the next one.
    pub(crate) _taken: oneshot::Sender<()>,
}

impl Runner {
    /// A runner without scripts.
    #[must_use]
    pub fn new(config: &Config) -> Self {
        Self {
            signed: config.field_names.signed().clone(),
            config: *config.extension(),
            by_name: ArcSwap::default(),
            trusted: ArcSwap::default(),
            threads: OnceLock::new(),
            early: EarlyMessages::default(),
            tap: Arc::new(QuoteHookTap::new(config.delays.clone())),
        }
    }

    /// The tap through which the market feeds the hook `quote`. `None` if this build cannot run scripts.
    #[must_use]
    pub fn tap(&self) -> Option<Arc<dyn UpdateTap>> {
        NO_ENGINES.is_none().then(|| Arc::clone(&self.tap) as _)
    }

    /// The script with this name, if the node has it.
    pub(crate) fn find(&self, name: &str) -> Option<Arc<Script>> {
        self.by_name.load().get(name).map(Arc::clone)
    }

    /// All scripts, by name.
    pub(crate) fn all(&self) -> Arc<BTreeMap<Arc<str>, Arc<Script>>> {
        self.by_name.load_full()
    }

    /// Adds a script, or announces that its versions have changed. Only one task may call this and
    /// [`remove`](Self::remove).
    ///
    /// # Errors
    /// If the threads cannot be started.
    pub(crate) fn update(self: &Arc<Self>, script: &Arc<Script>, running: RunningVersions) -> io::Result<()> {
        if self.threads.get().is_none() {
            let threads = [self.start_thread(ThreadKind::Guards)?, self.start_thread(ThreadKind::Hooks)?];
            self.threads.get_or_init(|| threads);
        }
        script.set_running(running);
        self.change(|all| drop(all.insert(Arc::clone(&script.name), Arc::clone(script))));
        Ok(())
    }

    /// Removes a script. Its waiting calls are refused.
    pub(crate) fn remove(&self, script: &Script) {
        script.set_running(RunningVersions::default());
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
        self.send(ThreadKind::Guards, Message::Changed);
        self.send(ThreadKind::Hooks, Message::Changed);
    }

    /// The thread ends when the scripts are dropped.
    #[expect(
        clippy::disallowed_methods,
        reason = "each script limits its waiting calls, and all other messages belong to one of them"
    )]
    fn start_thread(self: &Arc<Self>, thread: ThreadKind) -> io::Result<Sender<Message>> {
        let (sender, messages) = mpsc::channel();
        let runner = Arc::downgrade(self);
        let config = self.config;
        let signed = self.signed.clone();
        let name = if thread == ThreadKind::Guards { "logic-guards" } else { "logic-hooks" };
        let builder = std::thread::Builder::new().name(name.to_owned()).stack_size(STACK_BYTES);
        builder.spawn(move || ScriptThread::new(thread, config, signed, runner).run(&messages))?;
        Ok(sender)
    }

    fn send(&self, thread: ThreadKind, message: Message) {
        // Without a thread, the message is dropped, and a waiting client is refused.
        let _ = self.threads.get().map(|threads| threads[thread as usize].send(message));
    }

    /// Queues a call. The caller gets the result exactly once, possibly before this returns.
    pub(crate) fn call(&self, script: &Arc<Script>, call: Call, caller: Caller) {
        self.submit(Job::new(script, call, caller));
    }

    fn submit(&self, job: Box<Job>) {
        let thread = ThreadKind::of(job.call.hook());
        match job.is_admitted() {
            true => self.send(thread, Message::Call(job)),
            false => job.give_up(),
        }
    }

    /// Queues a call, and waits for its result.
    pub(crate) fn ask(&self, script: &Arc<Script>, call: Call) -> impl Future<Output = CallResult> + use<> {
        self.ask_job(Job::new(script, call, Caller::Nobody))
    }

    /// Like [`ask`](Self::ask), for a job without a caller.
    pub(crate) fn ask_job(&self, mut job: Box<Job>) -> impl Future<Output = CallResult> + use<> {
        let (sender, result) = oneshot::channel();
        job.caller = Caller::anywhere(move |result, _| drop(sender.send(result)));
        self.submit(job);
        async move { result.await.unwrap_or(Err(GuardRefusal::Unavailable)) }
    }

    /// Lets the script's thread add the calls of a batch to its draft. A call runs again if a record that it read has
    /// changed. `None` if the node is stopping.
    pub(crate) async fn fill(&self, script: &Arc<Script>, thread: ThreadKind, batch: Batch) -> Option<Batch> {
        let (done, filled) = oneshot::channel();
        self.send(thread, Message::Batch(Arc::clone(script), Box::new(OpenBatch::new(batch, done))));
        filled.await.ok()
    }

    /// Answers a call whose changes are written or cancelled, queues its other effects, and lets the next call run.
    pub(crate) async fn finish_attempt(&self, Attempt { job, version, result, effects, .. }: Attempt) {
        let script = Arc::clone(&job.script);
        let thread = ThreadKind::of(job.call.hook());
        let key = job.key();
        match (version, result) {
            (Some(version), Ok(answer)) => {
                version.stats.effects_applied.fetch_add((effects.len() - effects.others.len()) as u64, Relaxed);
                // This fails only if the node is stopping.
                let _ = script.effects.send(Answered::new(job, version, answer, effects.others)).await;
            }
            (_, result) => job.finish(result, Release::default()),
        }
        self.send(thread, Message::Applied(script, key));
    }

    pub(crate) fn offer_quotes(&self, batch: QuoteBatch) {
        self.send(ThreadKind::Hooks, Message::Quotes(batch));
    }
}

impl fmt::Debug for Runner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.all().keys()).finish()
    }
}
