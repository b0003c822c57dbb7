//! Runs the scripts of a node on two threads: one for the hooks that clients wait for, and one for the others.
//!
//! This module only takes calls and returns their answers. `logic` decides which versions run, and applies their effects.

mod guards;
mod job;
mod metrics;
mod payloads;
mod queue;
mod script;
mod stats;
mod thread;

use std::{
    collections::BTreeMap,
    fmt, io,
    sync::{
        Arc, OnceLock,
        mpsc::{self, Sender},
    },
};

use arc_swap::ArcSwap;
use hashbrown::HashMap;
use tickwire_logic::{Call, Hook, QuoteValue, STACK_BYTES};
use tickwire_market::Symbol;
use tickwire_pubsub::Payload;
use tokio::sync::oneshot;

use self::thread::ScriptThread;
pub(crate) use self::{
    guards::{Admission, GuardRefusal, GuardedMessage, Member, canonical, client_of},
    job::{Answered, Caller, Job, Release, Verdict},
    script::{Running, Script, Version},
    stats::{Outcome, Stats, Withdrawal},
};
use crate::config::logic::LogicConfig;

/// The scripts of a node.
pub(crate) struct Scripts {
    pub(crate) config: LogicConfig,
    by_name: ArcSwap<BTreeMap<Arc<str>, Arc<Script>>>,
    /// The topics of the states that running versions use, and whether they are private.
    trusted: ArcSwap<HashMap<String, bool>>,
    /// A node without scripts has no threads for them.
    threads: OnceLock<[Sender<Message>; 2]>,
}

/// One of the two threads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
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
    /// A call must run again, after a conflict.
    Again(Box<Job>),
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
    /// It is dropped when the thread has taken the batch. Only one batch is on its way at a time.
    pub(crate) _taken: oneshot::Sender<()>,
}

impl Scripts {
    pub(crate) fn new(config: LogicConfig) -> Self {
        Self { config, by_name: ArcSwap::default(), trusted: ArcSwap::default(), threads: OnceLock::new() }
    }

    /// The script with this name, if the node has it.
    pub(crate) fn find(&self, name: &str) -> Option<Arc<Script>> {
        self.by_name.load().get(name).map(Arc::clone)
    }

    /// All scripts, by name.
    pub(crate) fn all(&self) -> Arc<BTreeMap<Arc<str>, Arc<Script>>> {
        self.by_name.load_full()
    }

    /// Whether a script uses this state. Clients cannot change it then, even if they have joined under other settings.
    pub(crate) fn trusts(&self, topic: &str) -> bool {
        self.trusted.load().contains_key(topic)
    }

    /// Whether a script lists this state as private.
    pub(crate) fn hides(&self, topic: &str) -> bool {
        self.trusted.load().get(topic) == Some(&true)
    }

    /// Adds a script, or announces that its versions have changed. Only one task may call this and [`remove`](Self::remove).
    ///
    /// # Errors
    /// If the threads cannot be started.
    pub(crate) fn update(self: &Arc<Self>, script: &Arc<Script>, running: Running) -> io::Result<()> {
        if self.threads.get().is_none() {
            let threads = [self.start_thread(Lane::Guards)?, self.start_thread(Lane::Hooks)?];
            self.threads.get_or_init(|| threads);
        }
        script.set_running(running);
        self.change(|all| drop(all.insert(Arc::clone(&script.name), Arc::clone(script))));
        Ok(())
    }

    /// Removes a script. Its waiting calls are refused.
    pub(crate) fn remove(&self, script: &Script) {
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
        let name = if lane == Lane::Guards { "logic-guards" } else { "logic-hooks" };
        let builder = std::thread::Builder::new().name(name.to_owned()).stack_size(STACK_BYTES);
        builder.spawn(move || ScriptThread::new(lane, config, scripts).run(&messages))?;
        Ok(sender)
    }

    fn send(&self, lane: Lane, message: Message) {
        // Without a thread, the message is dropped, and a waiting client is refused.
        let _ = self.threads.get().map(|threads| threads[lane as usize].send(message));
    }

    /// Queues a call. The caller gets its verdict exactly once, perhaps before this returns.
    pub(crate) fn call(&self, script: &Arc<Script>, call: Call, caller: Caller) {
        let lane = Lane::of(call.hook());
        let job = Job::new(script, call, caller);
        match job.is_admitted() {
            true => self.send(lane, Message::Call(job)),
            false => job.give_up(),
        }
    }

    /// Queues a call, and waits for its verdict.
    pub(crate) fn ask(&self, script: &Arc<Script>, call: Call) -> impl Future<Output = Verdict> + use<> {
        let (sender, verdict) = oneshot::channel();
        self.call(script, call, Caller::anywhere(move |verdict, _| drop(sender.send(verdict))));
        async move { verdict.await.unwrap_or(Err(GuardRefusal::Unavailable)) }
    }

    /// Runs a call again, before all later ones of its topic, symbol or device.
    pub(crate) fn call_again(&self, job: Box<Job>) {
        self.send(Lane::of(job.call.hook()), Message::Again(job));
    }

    /// Ends a call that has changed a state, and lets the next one run.
    pub(crate) fn finish_change(&self, job: Box<Job>, verdict: Verdict) {
        let lane = Lane::of(job.call.hook());
        let applied = Message::Applied(Arc::clone(&job.script), job.key());
        job.finish(verdict, Release::default());
        self.send(lane, applied);
    }

    pub(crate) fn offer_quotes(&self, batch: QuoteBatch) {
        self.send(Lane::Hooks, Message::Quotes(batch));
    }

    /// Calls the hook `device` of each script that wants the messages on this MQTT topic. Commands call none, because scripts send them.
    /// Scripts for the edge have seen the messages of a site there.
    pub(crate) fn offer_device_message(&self, message: &tickwire_broker::Message) {
        let (topic, payload) = (&message.topic, &message.payload);
        let Some(rest) = topic.strip_prefix("device/").filter(|_| self.threads.get().is_some()) else { return };
        let (device, path) = rest.split_once('/').unwrap_or((rest, ""));
        if path.split('/').next() == Some("commands") {
            return;
        }
        for script in self.by_name.load().values() {
            let version = script.version_for(device);
            let manifest = version.as_ref().map(|version| version.manifest());
            if manifest.is_some_and(|it| it.follows_device(device) && !(it.is_for_edge && message.is_from_site())) {
                let payload = Payload::Binary(payload.clone());
                self.call(script, Call::Device { device: device.into(), path: path.into(), payload }, Caller::Nobody);
            }
        }
    }
}

impl fmt::Debug for Scripts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.all().keys()).finish()
    }
}
