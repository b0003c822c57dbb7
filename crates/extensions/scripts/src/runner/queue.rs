//! The queued calls of one script on one thread, and the instances that run them.

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_access::authorizer::GuardRefusal;
use tickwire_logic::{Answer, Budget, Effects, Failure, FailureKind, FormulaNeeds, Hook, Instance, Pauses, QuoteQueue};
use tickwire_market::SignedSymbols;
use tickwire_workers::catch_panic;

use super::{
    Answered, Attempt, Caller, Job, Outcome, QuoteBatch, Release, Script, Stats, ThreadKind, Version,
    batch::{OpenBatch, Reading, RecordingReader},
    job::Key,
    payloads::decoded,
};
use crate::settings::LogicConfig;

/// For `logic.effects_per_second`, this many bytes count as one effect.
const BYTES_PER_EFFECT: usize = 1_024;

pub(super) struct ScriptQueue {
    pub(super) script: Arc<Script>,
    /// The CPU time that the script has used.
    pub(super) budget: Budget,
    thread: ThreadKind,
    config: LogicConfig,
    signed: SignedSymbols,
    effects_budget: Budget,
    ready: VecDeque<Box<Job>>,
    /// The keys of calls whose changes are being written, with the later calls that wait for them.
    busy_keys: HashMap<Key, BusyKey>,
    /// The batch that is being filled. It has priority over all other calls, because other nodes may be waiting for it.
    batch: Option<OpenBatch>,
    reading: Arc<Mutex<Reading>>,
    quotes: QuoteQueue,
    /// The times of `quotes` count from here.
    started_at: Instant,
    /// Quotes and other calls take turns.
    is_turn_of_quotes: bool,
    instances: Vec<VersionInstance>,
    formula_needs: FormulaNeeds,
}

#[derive(Default)]
struct BusyKey {
    /// How many further calls with this key have entered a batch, and are not answered yet.
    followers: usize,
    waiting: VecDeque<Box<Job>>,
}

struct VersionInstance {
    version: Arc<Version>,
    /// `None` until the next call needs it.
    instance: Option<Instance>,
    pauses: Pauses,
}

impl ScriptQueue {
    pub(super) fn new(script: Arc<Script>, thread: ThreadKind, config: LogicConfig, signed: SignedSymbols) -> Self {
        Self {
            signed,
            script,
            budget: Budget::default(),
            thread,
            config,
            effects_budget: Budget::default(),
            ready: VecDeque::new(),
            busy_keys: HashMap::new(),
            batch: None,
            reading: Arc::default(),
            quotes: QuoteQueue::default(),
            started_at: Instant::now(),
            is_turn_of_quotes: false,
            instances: Vec::new(),
            formula_needs: FormulaNeeds::default(),
        }
    }

    pub(super) fn push(&mut self, job: Box<Job>) {
        self.ready.push_back(job);
    }

    pub(super) fn open(&mut self, batch: OpenBatch) {
        self.batch = Some(batch);
    }

    /// Releases the next call that waits for this key. It goes first, because it is older than the other queued calls.
    pub(super) fn applied(&mut self, key: &Key) {
        if let Some(busy) = self.busy_keys.get_mut(key).filter(|busy| busy.followers > 0) {
            busy.followers -= 1;
            return;
        }
        match key {
            Key::Symbol(symbol) => self.quotes.finished(symbol),
            Key::Name(_) => match self.busy_keys.get_mut(key).and_then(|busy| busy.waiting.pop_front()) {
                // Release only one, because it may change a state too.
                Some(mut next) => {
                    next.has_key = true;
                    self.ready.push_front(next);
                }
                None => drop(self.busy_keys.remove(key)),
            },
        }
    }

    pub(super) fn offer_quotes(&mut self, batch: &QuoteBatch) {
        let running = self.script.running();
        let now = self.started_at.elapsed();
        batch.gone.iter().for_each(|symbol| self.quotes.forget(symbol));
        for quote in &batch.quotes {
            let prefix = if batch.delays.is_copy(&quote.symbol) { tickwire_market::COPY_PREFIX } else { "" };
            if running.versions().any(|version| version.manifest().follows_symbol_below(prefix, &quote.symbol)) {
                self.quotes.offer(quote.clone(), now);
            }
        }
    }

    pub(super) fn has_calls(&self) -> bool {
        !self.ready.is_empty() || !self.busy_keys.is_empty() || self.batch.is_some()
    }

    /// When the next call is due, if there is one.
    pub(super) fn due_at(&self, now: Instant) -> Option<Instant> {
        if self.batch.is_some() {
            return Some(now);
        }
        let due = if self.ready.is_empty() { self.started_at + self.quotes.next_at()? } else { now };
        Some(self.effects_budget.free_at().map_or(due, |at| at.max(due)))
    }

    /// Refuses the clients that have waited too long.
    pub(super) fn refuse_late(&mut self, now: Instant) {
        if self.thread == ThreadKind::Hooks {
            return;
        }
        for jobs in std::iter::once(&mut self.ready).chain(self.busy_keys.values_mut().map(|busy| &mut busy.waiting)) {
            if jobs.iter().take_while(|job| job.has_key || job.has_waited_long(now)).any(|job| job.is_late(now)) {
                let (late, others): (VecDeque<_>, _) =
                    std::mem::take(jobs).into_iter().partition(|job| job.is_late(now));
                *jobs = others;
                late.into_iter().for_each(Job::give_up);
            }
        }
    }

    pub(super) fn drop_obsolete_instances(&mut self) {
        let running = self.script.running();
        let is_obsolete = |entry: &mut VersionInstance| !running.versions().any(|it| Arc::ptr_eq(it, &entry.version));
        self.instances.extract_if(.., is_obsolete).for_each(|entry| entry.version.stats.set_memory(self.thread, 0));
    }

    /// Runs one call. Returns the statistics of its version if the call reached the script.
    pub(super) fn run_next(&mut self, now: Instant) -> Option<Arc<Stats>> {
        if let Some(open) = self.batch.take() {
            return self.continue_batch(open, now);
        }
        let job = self.take(now)?;
        let key = job.key();
        let has_key = job.has_key || matches!(key, Key::Symbol(_));
        if let Some(busy) = self.busy_keys.get_mut(&key).filter(|_| !has_key) {
            busy.waiting.push_back(job);
            return None;
        }

        let version = self.script.version_for(&job.subject);
        let (attempt, stats) = self.run(job, version, now);
        self.charge(&attempt.effects, now);
        let is_changing = self.pass_on(attempt, now);
        match key {
            Key::Name(_) if is_changing => drop(self.busy_keys.entry(key).or_default()),
            _ if has_key && !is_changing => self.applied(&key),
            _ => {}
        }
        stats
    }

    fn take(&mut self, now: Instant) -> Option<Box<Job>> {
        self.is_turn_of_quotes = !self.is_turn_of_quotes;
        let quote = (self.is_turn_of_quotes || self.ready.is_empty()).then(|| self.quotes.take(now - self.started_at));
        quote.flatten().map(|call| Job::new(&self.script, call, Caller::Nobody)).or_else(|| self.ready.pop_front())
    }

    /// Adds calls to a batch until it is complete, or until one call has had to run, so that its CPU time can be
    /// charged.
    fn continue_batch(&mut self, mut open: OpenBatch, now: Instant) -> Option<Arc<Stats>> {
        while !open.is_full(now) {
            let Some(attempt) = open.batch.waiting.pop_front() else {
                let Some(job) = self.next_follower(&mut open, now) else { break };
                return self.run_in_batch(open, job, now);
            };
            if !open.batch.draft.confirms(&attempt.reads) {
                if let Some(version) = &attempt.version {
                    version.stats.conflicts.fetch_add(1, Relaxed);
                }
                return self.run_in_batch(open, attempt.job, now);
            }
            open.add(attempt, now);
        }
        open.close();
        self.drop_obsolete_instances();
        None
    }

    /// The next call that only waits for a call which is already in the batch. Without adding these, a busy topic or
    /// device would get just one call into each batch.
    fn next_follower(&mut self, open: &mut OpenBatch, now: Instant) -> Option<Box<Job>> {
        if self.effects_budget.free_at() > Some(now) || !Arc::ptr_eq(&open.batch.running, &self.script.running()) {
            return None;
        }
        loop {
            let key = open.batch.added.get(open.followed)?.job.key();
            open.followed += 1;
            if let Some(busy) = self.busy_keys.get_mut(&key)
                && let Some(job) = busy.waiting.pop_front()
            {
                busy.followers += 1;
                return Some(job);
            }
        }
    }

    fn run_in_batch(&mut self, open: OpenBatch, mut job: Box<Job>, now: Instant) -> Option<Arc<Stats>> {
        let is_first_run = !std::mem::replace(&mut job.has_key, true);
        let version = open.batch.running.version_for(&self.script.name, &job.subject);
        self.reading.lock().open = Some(open);
        let (attempt, stats) = self.run(job, version, now);
        if is_first_run {
            self.charge(&attempt.effects, now);
        }
        self.batch = self.reading.lock().open.take();
        self.batch.as_mut()?.add(attempt, now);
        stats
    }

    /// Runs a call, and also returns the statistics of the version if the call reached the script.
    fn run(&mut self, job: Box<Job>, version: Option<Arc<Version>>, now: Instant) -> (Attempt, Option<Arc<Stats>>) {
        let mut stats = None;
        let called = match (&version, job.call.hook()) {
            (Some(version), _) if version.manifest().takes(&job.call) => {
                stats = Some(Arc::clone(&version.stats));
                self.call(version, &job, now)
            }
            (Some(version), Hook::Join | Hook::Message) if version.guards_topics() => {
                Ok((Answer::Accept(None), Effects::default()))
            }
            (Some(_), hook) if !hook.is_guard() => Ok((Answer::Nothing, Effects::default())),
            _ => Err(GuardRefusal::Unavailable),
        };

        let (result, effects) = match called {
            Ok((answer, effects)) => (Ok(answer), effects),
            Err(refusal) => (Err(refusal), Effects::default()),
        };
        let reads = std::mem::take(&mut self.reading.lock().reads);
        (Attempt { job, version, result, effects, reads }, stats)
    }

    fn call(&mut self, version: &Arc<Version>, job: &Job, now: Instant) -> Result<(Answer, Effects), GuardRefusal> {
        let index = self.instances.iter().position(|entry| Arc::ptr_eq(&entry.version, version)).unwrap_or_else(|| {
            self.instances.push(VersionInstance {
                version: Arc::clone(version),
                instance: None,
                pauses: Pauses::default(),
            });
            self.instances.len() - 1
        });
        let entry = &mut self.instances[index];
        let stats = &version.stats;
        let hook = job.call.hook();

        if entry.pauses.include(&job.subject, now) {
            stats.count(hook, Outcome::Paused);
            // A client can cause its own pause with its data, and that must not roll the version back.
            if entry.pauses.are_for_all(now) || matches!(hook, Hook::Timer | Hook::Derive | Hook::Quote) {
                stats.count_against(hook, &job.subject);
            }
            return Err(GuardRefusal::Failed);
        }

        let called = entry.call(job, &self.reading, self.config.payload_bytes, &self.signed);
        stats.set_memory(self.thread, entry.instance.as_ref().map_or(0, Instance::memory_bytes));
        if let Some(reason) = self.formula_needs.missing_sides(&job.call, &called) {
            stats.count(hook, Outcome::Refused);
            stats.set_notice(&reason);
            return Err(GuardRefusal::Failed);
        }

        match &called {
            Ok((Answer::Refuse(_), _)) => stats.count(hook, Outcome::Refused),
            Ok(_) => stats.count(hook, Outcome::Ok),
            Err(failure) => {
                stats.failed(hook, &job.subject, &failure.message);
                if failure.kind != FailureKind::Input {
                    stats.count_against(hook, &job.subject);
                }
                if let Some(length) =
                    failure.is_overrun().then(|| entry.pauses.overrun(&job.subject, failure.kind, now)).flatten()
                {
                    stats.pauses_for(length);
                }
            }
        }
        called.map_err(|_| GuardRefusal::Failed)
    }

    fn charge(&mut self, effects: &Effects, now: Instant) {
        let cost = effects.len().max(effects.bytes / BYTES_PER_EFFECT) as f64;
        self.effects_budget.charge(Duration::from_secs_f64(cost / f64::from(self.config.effects_per_second)), 1.0, now);
    }

    /// Passes a call to the committer if it needs a batch, and returns `true`. Otherwise answers the call, and queues
    /// its effects.
    fn pass_on(&self, mut attempt: Attempt, began_at: Instant) -> bool {
        if attempt.needs_batch(began_at) {
            attempt.job.has_key = true;
            let sent = self.script.commits[self.thread as usize].try_send(attempt);
            return sent.map_err(|unsent| unsent.into_inner().job.give_up()).is_ok();
        }

        let Attempt { job, version, result, effects, .. } = attempt;
        match (version, result) {
            (Some(version), Ok(answer)) if !effects.is_empty() || !job.can_answer_anywhere() => {
                match self.script.effects.try_reserve() {
                    Ok(place) => place.send(Answered::new(job, version, answer, effects.others)),
                    Err(_) => job.give_up(),
                }
            }
            (_, result) => job.finish(result, Release::default()),
        }
        false
    }
}

impl VersionInstance {
    fn call(
        &mut self,
        job: &Job,
        reading: &Arc<Mutex<Reading>>,
        payload_bytes: usize,
        signed: &SignedSymbols,
    ) -> Result<(Answer, Effects), Failure> {
        let call = &job.call;
        let compiled = &self.version.compiled;
        let reader = || RecordingReader { version: Arc::clone(&self.version), reading: Arc::clone(reading) };
        let called = catch_panic(|| {
            let mut instance = match self.instance.take() {
                Some(instance) => instance,
                None => compiled.start(Arc::new(reader()), fastrand::u32(..), signed.clone())?,
            };
            let called = instance.call(&decoded(call, compiled.manifest()), job.now_us());
            self.instance = Some(instance).filter(|instance| !instance.needs_restart());
            called
        });
        match called.unwrap_or_else(|panic| Err(Failure::in_script(compiled.label(), panic)))? {
            // Such a large message would overflow the send queues of all members, and close their sockets.
            (Answer::Accept(Some(payload)), _) if payload.bytes().len() > payload_bytes.max(call.bytes()) => {
                let cause = format_args!("the result has more than {payload_bytes} bytes, half of limits.outbox_bytes");
                Err(Failure::in_script(compiled.label(), cause))
            }
            called => Ok(called),
        }
    }
}
