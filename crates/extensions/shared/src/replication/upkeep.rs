//! The periodic work for shared topics. It sleeps while the node has none.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use ::metrics::gauge;
use tickwire_market::Moment;
use tickwire_pubsub::{Stamp, Topic, ticks_every};

use super::{ClientUpdates as _, Content, SharedTopic, SharedTopics, saved::unsaved_part, topic::TopicState};
use crate::metrics;

/// How often a node makes sure that the leader still sends it new changes.
const REFRESH: Duration = Duration::from_secs(10);

/// How often expired content is looked for, and in how many topics. With more topics, it takes several rounds.
const UPKEEP: Duration = Duration::from_millis(250);
const TOPICS_PER_ROUND: usize = 5_000;

impl<C: Content> SharedTopics<C> {
    /// Does the periodic work, until the node stops. `keep` returns how long a topic without clients keeps its content.
    pub async fn run(self: Arc<Self>, keep: impl Fn(&Topic) -> Option<Duration>) {
        let this = Arc::clone(&self);
        self.tasks.spawn("shared topics", async move { this.notice_pauses().await });
        let mut refreshed_at = Instant::now();
        let mut next = Vec::new();
        let mut ticks = ticks_every(UPKEEP);
        let mut pauses = 0;
        while self.tasks.cancelled().run_until_cancelled(ticks.tick()).await.is_some() {
            let was_paused = std::mem::replace(&mut pauses, self.pauses.lock().check(Instant::now())) != pauses;
            if was_paused || refreshed_at.elapsed() >= REFRESH {
                refreshed_at = Instant::now();
                // `refresh` keeps every topic that has other references, so these must go first.
                next.clear();
                self.refresh();
                self.report();
            }
            // Created before the check, so that it gets the notification of each later topic.
            let first_topic = self.first_topic.notified();
            if self.topics.lock().is_empty() {
                self.report();
                self.tasks.cancelled().run_until_cancelled(first_topic).await;
                refreshed_at = Instant::now();
                continue;
            }
            if next.is_empty() {
                next = self.all();
            }
            for topic in next.split_off(next.len().saturating_sub(TOPICS_PER_ROUND)) {
                self.tidy(&topic, &keep);
                self.compute(&topic);
            }
        }
    }

    fn report(&self) {
        let topics = self.all();
        let waiting = |state: &mut TopicState<C>| state.waiting_bytes + state.sent.waiting_bytes();
        let bytes: usize = topics.iter().map(|topic| topic.read(waiting)).sum();
        gauge!(metrics::TOPICS, "kind" => C::KIND.as_str()).set(topics.len() as f64);
        gauge!(metrics::WAITING_BYTES, "kind" => C::KIND.as_str()).set(bytes as f64);
    }

    /// Ticks the pause detector. It has its own task, because slow upkeep would look like a pause.
    async fn notice_pauses(&self) {
        let mut ticks = ticks_every(UPKEEP);
        while self.tasks.cancelled().run_until_cancelled(ticks.tick()).await.is_some() {
            let first_topic = self.first_topic.notified();
            if !self.tick_pauses() {
                self.tasks.cancelled().run_until_cancelled(first_topic).await;
            }
        }
        self.pauses.lock().stop();
    }

    /// Notes that the node is running. Returns `false` if there are no topics that a pause could make outdated.
    fn tick_pauses(&self) -> bool {
        // The table stays locked, so that no topic is added before the sleep begins.
        let topics = self.topics.lock();
        let mut pauses = self.pauses.lock();
        match topics.is_empty() {
            true => pauses.sleep(),
            false => pauses.tick(Instant::now()),
        }
        !topics.is_empty()
    }

    /// Gives the compute threads the next job for a topic, if there is one.
    fn compute(self: &Arc<Self>, topic: &Arc<SharedTopic<C>>) {
        let mut state = topic.state.lock();
        if state.is_computing {
            return;
        }
        let now = Instant::now();
        let idle = state.log.idle_for(now);
        let Some(job) = state.log.maintain(|content| content.job(idle, now)) else { return };
        // If too many jobs are waiting, the next call tries it again.
        let Ok(done) = self.compute.run(job) else { return };
        state.is_computing = true;
        let (this, topic) = (Arc::clone(self), Arc::clone(topic));
        self.spawn(async move {
            let finish = done.await;
            this.update(&topic, |state, _| {
                state.is_computing = false;
                if let Some(finish) = finish {
                    state.log.maintain(finish);
                }
            });
        });
    }

    /// Removes expired content.
    fn tidy(self: &Arc<Self>, topic: &Arc<SharedTopic<C>>, keep: &impl Fn(&Topic) -> Option<Duration>) {
        let now = Moment::now();
        let unused_for = |state: &TopicState<C>| {
            let is_unused = state.clients == 0 && state.log.is_leader() && !state.log.content().is_empty();
            is_unused.then(|| state.log.unused_for(now.instant)).flatten()
        };
        let (is_due, unused_for, has_late_successor) = {
            let mut state = topic.state.lock();
            state.has_lost_nodes |= state.log.take_new_copy();
            (
                state.has_lost_nodes || state.log.content().is_due(now.unix_us),
                unused_for(&state),
                state.log.has_late_successor(now.instant),
            )
        };
        if has_late_successor {
            self.update(topic, |state, clock| state.log.answer_late_successors(clock.now));
        }
        if is_due {
            // A node without a link can still have its clients. Membership decides when it is gone.
            let view = self.peers.view();
            let is_alive = |id| view.members().iter().any(|it| (it.node.fingerprint(), it.node.incarnation) == id);
            self.update(topic, |state, clock| {
                let lost = state.has_lost_nodes.then_some(&is_alive as &dyn Fn((u64, u64)) -> bool);
                state.has_lost_nodes = !state.log.change(clock, |content, accepted| content.expire(accepted, lost));
            });
        }
        if unused_for.is_some_and(|unused| keep(&topic.name).is_some_and(|keep| unused >= keep)) {
            self.update(topic, |state, clock| state.log.change(clock, |content, accepted| content.clear(accepted)));
        }
    }

    /// Asks the leaders for missed changes, and forgets topics that this node does not need.
    pub(super) fn refresh(self: &Arc<Self>) {
        for topic in self.all() {
            self.update(&topic, |state, clock| {
                state.forget_cancelled_joins();
                state.log.refresh(clock);
            });
        }
        // While the store has not taken the earlier removals, topics stay in the table, whose size is limited.
        let is_store_late = !self.saved.removed.lock().is_empty();
        // New references are created only while the table is locked.
        self.topics.lock().retain(|name, topic| {
            // Skip a busy topic, because waiting for it would block everyone who needs the table.
            let Some(mut state) = topic.state.try_lock() else { return true };
            let is_kept = Arc::strong_count(topic) > 1 || state.clients > 0 || !state.log.is_removable();
            let has_rows = self.saved.is_on && state.log.position() != Stamp::default();
            if is_kept || !has_rows || (self.saved.is_shared() && !state.log.is_leader()) {
                return is_kept;
            }
            if !is_store_late {
                self.saved.removed.lock().push(unsaved_part(name, &mut state, 0, true));
            }
            is_store_late
        });
    }
}
