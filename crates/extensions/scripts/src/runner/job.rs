//! A job is one call, from the moment it is queued until its caller has the result.

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering},
    time::Instant,
};

use tickwire_access::authorizer::GuardRefusal;
use tickwire_logic::{Answer, Call, Effect, Receipt};
use tickwire_market::{Moment, Symbol};
use tickwire_runtime::telemetry;
use tokio::sync::oneshot;

use super::{Outcome, Script, ThreadKind, Version, metrics::QUEUE};

/// The most calls of one script that wait for one thread. All clients of a room can leave at once.
pub(super) const CALLS_MAX: usize = 65_536;

/// The total size of their payloads. The last call that is admitted can exceed it.
pub(super) const BYTES_MAX: usize = 32 << 20;

/// The result of a call for its caller.
pub(crate) type CallResult = Result<Answer, GuardRefusal>;

pub(crate) type Callback = Box<dyn FnOnce(CallResult, Release) + Send>;

/// Who gets the result of a call, and on which thread.
pub(crate) enum Caller {
    Nobody,
    /// A function that only forwards the result, so it is safe to run on the script's thread.
    Anywhere(Callback),
    /// A function that takes locks which other threads need. The script's thread has a low priority and must not hold
    /// those, so the effects task runs the function, in the order of the calls.
    InTask(Callback),
}

impl Caller {
    pub(crate) fn anywhere(callback: impl FnOnce(CallResult, Release) + Send + 'static) -> Self {
        Self::Anywhere(Box::new(callback))
    }
}

/// Holds back the effects of a call until it is dropped, so that the reaction to a message cannot overtake the message.
#[derive(Debug, Default)]
pub(crate) struct Release(#[expect(dead_code, reason = "it is only dropped")] Option<oneshot::Sender<()>>);

impl Release {
    /// Also returns a future that resolves when the value is dropped.
    pub(crate) fn new() -> (Self, oneshot::Receiver<()>) {
        let (sender, released) = oneshot::channel();
        (Self(Some(sender)), released)
    }
}

/// Calls with the same key keep their order.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Key {
    /// The symbol in a call of `quote`.
    Symbol(Symbol),
    /// A topic, a device, a user or a computed symbol.
    Name(Arc<str>),
}

pub(crate) struct Job {
    pub(crate) script: Arc<Script>,
    pub(crate) call: Call,
    pub(crate) subject: Arc<str>,
    pub(crate) queued_at: Instant,
    /// Whether the other calls of its key wait for this one.
    pub(super) has_key: bool,
    /// The number of its batches that have ended in a conflict.
    pub(crate) conflicts: u32,
    pub(super) receipt: Option<Receipt>,
    /// Whether its receipt has shown that another node already made this call.
    pub(crate) is_duplicate: bool,
    /// For `timer`: the period from its scheduled time to the next, in microseconds since 1970.
    pub(crate) period: Option<Range<i64>>,
    pub(super) caller: Caller,
    is_admitted: bool,
}

/// A call that has run, with the effects to apply.
pub(crate) struct Answered {
    pub(crate) job: Box<Job>,
    pub(crate) version: Arc<Version>,
    pub(crate) answer: Answer,
    pub(crate) effects: Vec<Effect>,
    pub(crate) at: Instant,
    /// Set if the caller already has the result. The effects wait until it resolves.
    pub(crate) released: Option<oneshot::Receiver<()>>,
}

impl Answered {
    /// Answers the caller at once, unless its callback must run in the effects task.
    pub(super) fn new(mut job: Box<Job>, version: Arc<Version>, answer: Answer, effects: Vec<Effect>) -> Self {
        let released = job.can_answer_anywhere().then(|| {
            let (release, released) = Release::new();
            job.answer(Ok(answer.clone()), release);
            released
        });
        Self { job, version, answer, effects, at: Instant::now(), released }
    }
}

impl Job {
    /// Counts the call as waiting, until it is dropped.
    pub(crate) fn new(script: &Arc<Script>, call: Call, caller: Caller) -> Box<Self> {
        let waiting = &script.waiting[ThreadKind::of(call.hook()) as usize];
        let calls = waiting.calls.fetch_add(1, Ordering::Relaxed);
        let bytes = waiting.bytes.fetch_add(call.bytes(), Ordering::Relaxed);
        Box::new(Self {
            script: Arc::clone(script),
            subject: call.subject(),
            call,
            queued_at: Instant::now(),
            has_key: false,
            conflicts: 0,
            receipt: None,
            is_duplicate: false,
            period: None,
            caller,
            is_admitted: calls < CALLS_MAX && bytes < BYTES_MAX,
        })
    }

    pub(crate) fn with_receipt(mut self: Box<Self>, receipt: Option<Receipt>) -> Box<Self> {
        self.receipt = receipt;
        self
    }

    /// The time that the script sees. A timer call that makes up for a missed one sees its scheduled time.
    pub(super) fn now_us(&self) -> i64 {
        let now_us = Moment::now().unix_us;
        self.period.as_ref().filter(|period| !period.contains(&now_us)).map_or(now_us, |period| period.start)
    }

    /// Whether the queue had room for it.
    pub(super) fn is_admitted(&self) -> bool {
        self.is_admitted
    }

    pub(super) fn key(&self) -> Key {
        match &self.call {
            Call::Quote { quote, .. } => Key::Symbol(quote.symbol.clone()),
            call => Key::Name(Arc::clone(call.topic().unwrap_or(&self.subject))),
        }
    }

    /// Whether two calls must keep their order.
    pub(crate) fn shares_key(&self, other: &Self) -> bool {
        self.key() == other.key()
    }

    pub(super) fn has_waited_long(&self, now: Instant) -> bool {
        now >= self.queued_at + self.script.wait
    }

    /// Whether a guard has waited so long that its client must be refused. The call that is next for its key is exempt.
    pub(super) fn is_late(&self, now: Instant) -> bool {
        self.call.hook().is_guard() && !self.has_key && self.has_waited_long(now)
    }

    pub(super) fn can_answer_anywhere(&self) -> bool {
        !matches!(self.caller, Caller::InTask(_))
    }

    /// Gives the caller the result, unless it already has it.
    pub(crate) fn answer(&mut self, result: CallResult, release: Release) {
        match std::mem::replace(&mut self.caller, Caller::Nobody) {
            Caller::Nobody => {}
            Caller::Anywhere(callback) | Caller::InTask(callback) => callback(result, release),
        }
    }

    pub(crate) fn finish(mut self: Box<Self>, result: CallResult, release: Release) {
        self.answer(result, release);
    }

    /// Refuses or drops a call for which there is no room or time.
    pub(crate) fn give_up(self: Box<Self>) {
        let version = self.script.version_for(&self.subject);
        let hook = self.call.hook();
        version.iter().for_each(|version| version.stats.count(hook, Outcome::Busy));
        if !hook.is_guard() {
            tickwire_pubsub::metrics::dropped(QUEUE, 1);
        }
        let script = version.as_ref().map_or(&*self.script.name, |version| version.compiled.label());
        let reason =
            format_args!("{script}: {} cannot keep up; see logic.cpu and logic.effects_per_second", hook.name());
        telemetry::warn("logic_busy", "calls of a script are refused or dropped", &reason);
        self.finish(Err(GuardRefusal::Busy), Release::default());
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        let waiting = &self.script.waiting[ThreadKind::of(self.call.hook()) as usize];
        waiting.calls.fetch_sub(1, Ordering::Relaxed);
        waiting.bytes.fetch_sub(self.call.bytes(), Ordering::Relaxed);
    }
}
