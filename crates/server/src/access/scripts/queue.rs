//! The waiting calls and the copies of one script on one thread.

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use hashbrown::HashMap;
use tickwire_logic::{Answer, Budget, Call, Effects, Failure, FailureKind, Hook, Instance, Pauses, QuoteTurns};
use tickwire_market::Moment;
use tickwire_workers::catch_panic;

use super::{
    Answered, Caller, GuardRefusal, Job, Lane, Outcome, QuoteBatch, Release, Script, Stats, Version, job::Key,
    payloads::decoded,
};
use crate::config::logic::LogicConfig;

/// For the rate of effects, so many bytes count as one.
const BYTES_PER_EFFECT: usize = 1_024;

pub(super) struct ScriptQueue {
    pub(super) script: Arc<Script>,
    /// Its processor time.
    pub(super) budget: Budget,
    lane: Lane,
    config: LogicConfig,
    effects_budget: Budget,
    ready: VecDeque<Box<Job>>,
    /// The keys of calls whose changes are on their way, with the calls that wait for them.
    held: HashMap<Key, VecDeque<Box<Job>>>,
    quotes: QuoteTurns,
    /// The times of `quotes` count from here.
    started_at: Instant,
    /// Quotes and other calls take turns.
    is_turn_of_quotes: bool,
    copies: Vec<VersionCopy>,
}

struct VersionCopy {
    version: Arc<Version>,
    /// `None` until the next call needs it.
    instance: Option<Instance>,
    pauses: Pauses,
}

impl ScriptQueue {
    pub(super) fn new(script: Arc<Script>, lane: Lane, config: LogicConfig) -> Self {
        Self {
            script,
            budget: Budget::default(),
            lane,
            config,
            effects_budget: Budget::default(),
            ready: VecDeque::new(),
            held: HashMap::new(),
            quotes: QuoteTurns::default(),
            started_at: Instant::now(),
            is_turn_of_quotes: false,
            copies: Vec::new(),
        }
    }

    pub(super) fn push(&mut self, job: Box<Job>) {
        self.ready.push_back(job);
    }

    /// Its key stays held.
    pub(super) fn push_again(&mut self, job: Box<Job>) {
        self.ready.push_front(job);
    }

    /// Lets the calls run that have waited for this key. They are older than all others.
    pub(super) fn applied(&mut self, key: &Key) {
        match key {
            Key::Symbol(symbol) => self.quotes.finished(symbol),
            Key::Name(_) => match self.held.get_mut(key).and_then(VecDeque::pop_front) {
                // One after the other, because each may change a state again.
                Some(mut next) => {
                    next.has_key = true;
                    self.ready.push_front(next);
                }
                None => drop(self.held.remove(key)),
            },
        }
    }

    pub(super) fn offer_quotes(&mut self, batch: &QuoteBatch) {
        let running = self.script.running();
        let now = self.started_at.elapsed();
        batch.gone.iter().for_each(|symbol| self.quotes.forget(symbol));
        for quote in &batch.quotes {
            if running.versions().any(|version| version.manifest().follows_symbol(&quote.symbol)) {
                self.quotes.offer(quote.clone(), now);
            }
        }
    }

    pub(super) fn has_calls(&self) -> bool {
        !self.ready.is_empty() || !self.held.is_empty()
    }

    /// When the next call is due, if there is one.
    pub(super) fn due_at(&self, now: Instant) -> Option<Instant> {
        let due = if self.ready.is_empty() { self.started_at + self.quotes.next_at()? } else { now };
        Some(self.effects_budget.free_at().map_or(due, |at| at.max(due)))
    }

    /// Refuses the clients that have waited too long.
    pub(super) fn refuse_late(&mut self, now: Instant) {
        if self.lane == Lane::Hooks {
            return;
        }
        for jobs in std::iter::once(&mut self.ready).chain(self.held.values_mut()) {
            if jobs.iter().take_while(|job| job.has_key || job.has_waited_long(now)).any(|job| job.is_late(now)) {
                let (late, others): (VecDeque<_>, _) =
                    std::mem::take(jobs).into_iter().partition(|job| job.is_late(now));
                *jobs = others;
                late.into_iter().for_each(Job::give_up);
            }
        }
    }

    pub(super) fn drop_obsolete_copies(&mut self) {
        let running = self.script.running();
        let is_obsolete = |copy: &mut VersionCopy| !running.versions().any(|it| Arc::ptr_eq(it, &copy.version));
        self.copies.extract_if(.., is_obsolete).for_each(|copy| copy.version.stats.set_memory(self.lane, 0));
    }

    /// Runs one call. Returns the figures of its version, if it has reached the script.
    pub(super) fn run_next(&mut self, now: Instant) -> Option<Arc<Stats>> {
        let job = self.take(now)?;
        let key = job.key();
        let has_key = job.has_key || matches!(key, Key::Symbol(_));
        if let Some(held) = self.held.get_mut(&key).filter(|_| !has_key) {
            held.push_back(job);
            return None;
        }
        let (stats, is_changing) = self.run(job, now);
        match key {
            Key::Name(_) if is_changing => drop(self.held.entry(key).or_default()),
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

    /// Also returns whether changes of states are on their way.
    fn run(&mut self, job: Box<Job>, now: Instant) -> (Option<Arc<Stats>>, bool) {
        let hook = job.call.hook();
        let Some(version) = self.script.version_for(&job.subject) else {
            job.finish(Err(GuardRefusal::Unavailable), Release::default());
            return (None, false);
        };
        let called = match hook {
            _ if version.manifest().takes(&job.call) => self.call(&version, &job, now),
            Hook::Join | Hook::Message if version.guards_topics() => {
                return (None, self.pass_on(job, version, Answer::Accept(None), Effects::default(), now));
            }
            _ if hook.is_guard() => Err(GuardRefusal::Unavailable),
            _ => Ok((Answer::Nothing, Effects::default())),
        };
        let stats = Some(Arc::clone(&version.stats));
        match called {
            Ok((answer, effects)) => (stats, self.pass_on(job, version, answer, effects, now)),
            Err(refusal) => {
                job.finish(Err(refusal), Release::default());
                (stats, false)
            }
        }
    }

    fn call(&mut self, version: &Arc<Version>, job: &Job, now: Instant) -> Result<(Answer, Effects), GuardRefusal> {
        let index = self.copies.iter().position(|copy| Arc::ptr_eq(&copy.version, version)).unwrap_or_else(|| {
            self.copies.push(VersionCopy { version: Arc::clone(version), instance: None, pauses: Pauses::default() });
            self.copies.len() - 1
        });
        let copy = &mut self.copies[index];
        let stats = &version.stats;
        let hook = job.call.hook();
        if copy.pauses.include(&job.subject, now) {
            stats.count(hook, Outcome::Paused);
            // A client can pause itself with its data.
            if copy.pauses.are_for_all(now) || matches!(hook, Hook::Timer | Hook::Derive | Hook::Quote) {
                stats.count_against(hook, &job.subject);
            }
            return Err(GuardRefusal::Failed);
        }
        let called = copy.call(&job.call, self.config.payload_bytes);
        stats.set_memory(self.lane, copy.instance.as_ref().map_or(0, Instance::memory_bytes));
        match &called {
            Ok((Answer::Refuse(_), _)) => stats.count(hook, Outcome::Refused),
            Ok(_) => stats.count(hook, Outcome::Ok),
            Err(failure) => {
                stats.failed(hook, &job.subject, &failure.message);
                if failure.kind != FailureKind::Input {
                    stats.count_against(hook, &job.subject);
                }
                if let Some(length) =
                    failure.is_overrun().then(|| copy.pauses.overrun(&job.subject, failure.kind, now)).flatten()
                {
                    stats.pauses_for(length);
                }
            }
        }
        called.map_err(|_| GuardRefusal::Failed)
    }

    /// Answers the caller, and hands the effects to their task. Returns whether they change a state.
    fn pass_on(
        &mut self,
        mut job: Box<Job>,
        version: Arc<Version>,
        answer: Answer,
        mut effects: Effects,
        now: Instant,
    ) -> bool {
        effects.changes.retain(|change| !job.changed_states.contains(&change.state));
        let is_changing = !effects.changes.is_empty();
        let can_answer = !is_changing && !matches!(job.caller, Caller::InTask(_));
        if can_answer && effects.is_empty() {
            job.finish(Ok(answer), Release::default());
            return false;
        }
        let Ok(place) = self.script.effects.try_reserve() else {
            job.give_up();
            return false;
        };
        let cost = effects.len().max(effects.bytes / BYTES_PER_EFFECT) as f64;
        self.effects_budget.charge(Duration::from_secs_f64(cost / f64::from(self.config.effects_per_second)), 1.0, now);
        let released = can_answer.then(|| {
            let (release, released) = Release::new();
            job.answer(Ok(answer.clone()), release);
            released
        });
        job.has_key = is_changing;
        place.send(Answered { job, version, answer, effects, at: now, released });
        is_changing
    }
}

impl VersionCopy {
    fn call(&mut self, call: &Call, payload_bytes: usize) -> Result<(Answer, Effects), Failure> {
        let Version { compiled, states, .. } = &*self.version;
        let called = catch_panic(|| {
            let mut instance = match self.instance.take() {
                Some(instance) => instance,
                None => compiled.start(Arc::clone(states), fastrand::u32(..))?,
            };
            let called = instance.call(&decoded(call, compiled.manifest()), Moment::now().unix_us);
            self.instance = Some(instance).filter(|instance| !instance.is_spoiled());
            called
        });
        match called.unwrap_or_else(|panic| Err(Failure::mistake(compiled.label(), panic)))? {
            // It would close the sockets of all members.
            (Answer::Accept(Some(payload)), _) if payload.bytes().len() > payload_bytes.max(call.bytes()) => {
                let cause = format_args!("the result has more than {payload_bytes} bytes, half of limits.outbox_bytes");
                Err(Failure::mistake(compiled.label(), cause))
            }
            called => Ok(called),
        }
    }
}
