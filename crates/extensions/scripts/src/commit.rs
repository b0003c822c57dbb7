//! Writes the state changes of a script's calls in batches, and answers the calls afterwards. Each script has one such
//! task for each of the two threads. `tickwire_logic::commit` explains the protocol.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use tickwire_access::authorizer::GuardRefusal;
use tickwire_logic::{Answer, CommitError, Draft, Step, TURNS_STATE, Ticket, Turn};
use tickwire_runtime::telemetry;
use tokio::sync::mpsc;

use super::{
    Scripts,
    commit_host::NodeStates,
    runner::{Attempt, Batch, RunningVersions, Script, ThreadKind, VersionStates as _},
    states::topic_of,
};

/// The most calls in a batch.
const CALLS_MAX: usize = 1_024;

/// A call can have this many conflicts before it is refused, or has to let other calls go first.
const CONFLICTS_MIN: u32 = 3;

/// How much longer than `logic.wait` a guard can wait for its batch. That covers a failover.
const FAILOVER: Duration = Duration::from_secs(8);

/// After a conflict, the node takes turns with other nodes for this long, instead of writing optimistically.
const CONTENTION: Duration = Duration::from_secs(1);

/// The pause before another attempt, when the node cannot open a state.
const RETRY: Duration = Duration::from_millis(100);

pub(super) struct Committer {
    scripts: Arc<Scripts>,
    thread: ThreadKind,
    ticket_key: String,
    /// The calls for later batches, oldest first. The script's limit of waiting calls includes them.
    waiting: VecDeque<Attempt>,
    /// The calls of the current batch.
    added: Vec<Attempt>,
    /// The size of the next batch. It is halved after a failure, until the call that causes the failure is alone.
    calls_max: usize,
    /// The time and the topic of the last conflict.
    conflict: Option<(Instant, String)>,
}

impl Committer {
    pub(super) fn new(scripts: &Arc<Scripts>, script: &str, thread: ThreadKind) -> Self {
        Self {
            scripts: Arc::clone(scripts),
            thread,
            ticket_key: format!("{script}/{:x}", fastrand::u64(..)),
            waiting: VecDeque::new(),
            added: Vec::new(),
            calls_max: CALLS_MAX,
            conflict: None,
        }
    }

    /// Ends when the script and its last call are dropped.
    pub(super) async fn run(mut self, mut attempts: mpsc::Receiver<Attempt>) {
        loop {
            if self.waiting.is_empty() {
                self.waiting.extend(attempts.recv().await);
            }
            self.waiting.extend(std::iter::from_fn(|| attempts.try_recv().ok()));
            let Some(script) = self.waiting.front().map(|attempt| Arc::clone(&attempt.job.script)) else { return };
            self.scripts.tickets_in_use.lock().insert(self.ticket_key.clone());
            let result = Box::pin(self.commit_batch(&script)).await;
            self.scripts.tickets_in_use.lock().remove(&self.ticket_key);
            self.conclude(result).await;
        }
    }

    async fn commit_batch(&mut self, script: &Arc<Script>) -> Result<(), CommitError> {
        let scripts = Arc::clone(&self.scripts);
        let mut host = NodeStates::new(&scripts);
        let running = script.running();
        let states = self.states(&running);
        let mut topics: Vec<_> = states.iter().map(|state| topic_of(state).as_str().to_owned()).collect();
        topics.extend(script.has_receipts.load(Relaxed).then(|| script.receipts.clone()));

        let mut copies = Vec::new();
        for topic in &topics {
            copies.push(host.open(topic).await?);
        }

        let mut turn = None;
        if !states.is_empty() {
            host.open(TURNS_STATE).await?;
            let ticket = Ticket::new(&scripts.local_tag(), topics.clone(), self.needs_turn(&running, &states));
            if ticket.is_needed(&host) {
                turn = Some(Turn::take(&mut host, &self.ticket_key, &ticket).await?);
                join_all(copies.iter().map(|copy| copy.sync()).collect::<Vec<_>>()).await;
            }
        }

        let began_at = Instant::now();
        let positions = topics.into_iter().zip(copies.iter().map(|copy| copy.position())).collect();
        let steps = self.fill(script, running, Draft::new(Arc::new(host.copies.clone()), positions)).await;

        // Normally the conditions of the write prove that the reads were consistent. Without a write, the copies must
        // not have changed while the calls ran.
        if turn.is_none()
            && steps.is_empty()
            && let Some(state) = states.first()
            && host.copies.changed_within(began_at.elapsed())
        {
            return Err(CommitError::Conflict(topic_of(state).as_str().to_owned()));
        }
        write(&mut host, turn, steps).await
    }

    /// The states that the next batch can use.
    fn states(&self, running: &RunningVersions) -> BTreeSet<String> {
        let versions = self.waiting.iter().take(self.calls_max).filter_map(|attempt| attempt.version.as_ref());
        let states: BTreeSet<_> = versions.flat_map(|it| &it.manifest().states).chain(running.states()).collect();
        states.into_iter().cloned().collect()
    }

    /// Whether the next batch must take a turn. Even a batch for a single state needs one if some script can change
    /// that state together with another.
    fn needs_turn(&self, running: &RunningVersions, states: &BTreeSet<String>) -> bool {
        let couples_states = |script: &Arc<Script>| {
            script.running().versions().any(|version| {
                let listed = &version.manifest().states;
                version.may_change_states() && listed.len() > 1 && listed.iter().any(|state| states.contains(state))
            })
        };
        let next = || self.waiting.iter().take(self.calls_max);
        let is_writing = running.versions().any(|version| version.may_change_states())
            || next().any(|attempt| !attempt.effects.changes.is_empty());
        self.is_contended()
            || (is_writing && (states.len() > 1 || next().any(|attempt| attempt.receipt().is_some())))
            || (is_writing && self.scripts.runner.all().values().any(couples_states))
    }

    fn is_contended(&self) -> bool {
        self.conflict.as_ref().is_some_and(|(at, _)| at.elapsed() < CONTENTION)
    }

    /// Lets the script's thread add waiting calls to a draft, and returns the changes to write.
    async fn fill(&mut self, script: &Arc<Script>, running: Arc<RunningVersions>, draft: Draft) -> Vec<Step> {
        self.refuse_late_guards().await;
        let waiting = std::mem::take(&mut self.waiting);
        let batch = Batch { draft, running, waiting, added: Vec::new(), calls_max: self.calls_max };
        let Some(batch) = self.scripts.runner.fill(script, self.thread, batch).await else { return Vec::new() };
        self.waiting = batch.waiting;
        self.added = batch.added;

        let mut steps = batch.draft.into_steps();
        // A refused step undoes the earlier ones. So receipts come first, because no client sees them, followed by the
        // state that is most likely to refuse.
        let contended = self.conflict.as_ref().map(|(_, topic)| topic);
        steps.sort_by_key(|step| (step.topic != script.receipts, Some(&step.topic) != contended));
        steps
    }

    async fn refuse_late_guards(&mut self) {
        if self.thread == ThreadKind::Hooks {
            return;
        }
        let wait = self.scripts.runner.config.wait;
        for mut attempt in std::mem::take(&mut self.waiting) {
            let (patience, code, cause) = match attempt.job.conflicts > CONFLICTS_MIN {
                true => (wait, "conflict", "the records that the call reads change again and again"),
                false => (wait + FAILOVER, "busy", "the call has waited too long for its states"),
            };
            if attempt.job.call.hook().is_guard() && attempt.job.queued_at.elapsed() > patience {
                drop_effects(&mut attempt, GuardRefusal::Busy, "state", code, cause);
                self.scripts.runner.finish_attempt(attempt).await;
            } else {
                self.waiting.push_back(attempt);
            }
        }
    }

    async fn conclude(&mut self, result: Result<(), CommitError>) {
        let mut added = std::mem::take(&mut self.added);
        let half = added.len().div_ceil(2).max(1);
        match result {
            Ok(()) => self.calls_max = CALLS_MAX.min(self.calls_max * 2),
            Err(CommitError::Conflict(topic)) => {
                if self.is_contended() {
                    self.calls_max = half;
                }
                self.conflict = Some((Instant::now(), topic));
                added.iter_mut().for_each(|attempt| attempt.job.conflicts += 1);
                return match added.pop() {
                    Some(last) if added.is_empty() && last.job.conflicts > CONFLICTS_MIN => self.let_others_pass(last),
                    last => self.try_again(added.into_iter().chain(last).collect()),
                };
            }
            Err(CommitError::Refused { code: "busy", message, .. }) => {
                telemetry::warn("busy", "calls of a script wait for their states", &message);
                self.try_again(added);
                tokio::time::sleep(RETRY).await;
                return self.refuse_late_guards().await;
            }
            Err(CommitError::Refused { .. }) if added.len() > 1 => {
                self.calls_max = half;
                return self.try_again(added);
            }
            Err(CommitError::Refused { topic, code, message }) => {
                let Some(attempt) = added.pop().or_else(|| self.waiting.pop_front()) else { return };
                added.extend(self.fail(attempt, &topic, code, &message));
            }
            Err(CommitError::Unknown) => added.iter_mut().for_each(|attempt| {
                let cause = "some or all changes of the call may be applied";
                drop_effects(attempt, GuardRefusal::Unknown, "state", "outcome_unknown", cause);
            }),
        }

        for mut attempt in added {
            if attempt.job.is_duplicate {
                attempt.cancel(Ok(Answer::Nothing));
            }
            self.scripts.runner.finish_attempt(attempt).await;
        }
    }

    fn try_again(&mut self, attempts: Vec<Attempt>) {
        attempts.into_iter().rev().for_each(|attempt| self.waiting.push_front(attempt));
    }

    /// Moves a call behind the calls of other topics, symbols and devices.
    fn let_others_pass(&mut self, attempt: Attempt) {
        let job = &attempt.job;
        let reason =
            format!("{}: the records that {} reads change again and again", job.script.name, job.call.hook().name());
        telemetry::warn("conflict", "a call of a script cannot change its states yet", &reason);
        let (behind, others): (VecDeque<_>, VecDeque<_>) =
            self.waiting.drain(..).partition(|other| other.job.shares_key(job));
        self.waiting = others.into_iter().chain([attempt]).chain(behind).collect();
    }

    /// Fails a call whose change was refused. Returns the call, or queues it again if its receipt must still be
    /// written.
    fn fail(&mut self, mut attempt: Attempt, topic: &str, code: &str, cause: &str) -> Option<Attempt> {
        let had_changes = !attempt.effects.changes.is_empty();
        drop_effects(&mut attempt, GuardRefusal::Failed, topic, code, cause);
        if let Some(version) = attempt.version.as_ref().filter(|_| had_changes) {
            version.stats.count_against(attempt.job.call.hook(), &attempt.job.subject);
        }
        if had_changes && attempt.receipt().is_some() {
            self.waiting.push_front(attempt);
            return None;
        }
        Some(attempt)
    }
}

/// Releases the ticket after a panic, because it would block the other nodes.
impl Drop for Committer {
    fn drop(&mut self) {
        self.scripts.tickets_in_use.lock().remove(&self.ticket_key);
    }
}

async fn write(host: &mut NodeStates<'_>, turn: Option<Turn>, steps: Vec<Step>) -> Result<(), CommitError> {
    let Some(turn) = turn else {
        return match &steps[..] {
            [] => Ok(()),
            [step] => step.commit(host).await,
            // The next attempt takes a turn.
            [step, ..] => Err(CommitError::Conflict(step.topic.clone())),
        };
    };

    let checked = steps.iter().try_for_each(|step| host.check(step));
    if checked.is_ok() {
        return turn.commit(host, steps).await;
    }
    turn.end(host).await;
    checked
}

fn drop_effects(attempt: &mut Attempt, refusal: GuardRefusal, effect: &str, code: &str, cause: &str) {
    if let Some(version) = &attempt.version {
        version.stats.dropped(attempt.effects.len(), effect, code, cause);
    }
    attempt.cancel(Err(refusal));
}
