//! The views that the clients of this node follow. It decides what to ask and what to publish. Pure.

use std::{sync::Arc, time::Instant};

use ::metrics::gauge;
use bytes::Bytes;
use hashbrown::{HashMap, HashSet};
use tickwire_market::{BookAnswer, BookFollower, BookQuery, Symbol};
use tickwire_pubsub::{Broadcast, Epoch, Payload, Role, Stamp, Topic};
use tickwire_runtime::{metrics, metrics::Counted};
use tokio::sync::watch;

use super::{EVENT, ViewName};

/// The most views of a node. Each takes about 12 KiB at the greatest depth.
const VIEWS_MAX: usize = 20_000;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the clients of this node follow {VIEWS_MAX} different views of books, which is the maximum; try another node")]
pub(super) struct TooManyViews;

impl TooManyViews {
    pub(super) const CODE: &str = "too_many_book_views";
}

/// The newest message of a view. `None` until the owner has answered, or has failed to.
pub(super) type Newest = Option<(Bytes, Stamp)>;

/// A query on its way. [`FollowedViews::answer`] takes it back.
#[derive(Debug)]
pub(super) struct Question {
    pub(super) symbol: Symbol,
    pub(super) query: BookQuery,
    pub(super) has_step: bool,
    topic: Topic,
    view_id: u64,
    asked_at: Instant,
}

#[derive(Debug, Default)]
pub(super) struct FollowedViews {
    /// Gives views their ids and epochs.
    counter: u64,
    views: HashMap<Topic, View>,
    /// The views that have been added since the last questions for them.
    added: HashSet<Topic>,
}

#[derive(Debug)]
struct View {
    /// Differs from that of an earlier view with the same topic.
    id: u64,
    readers: usize,
    follower: BookFollower,
    has_step: bool,
    is_asked: bool,
    newest: watch::Sender<Newest>,
    _counted: Counted,
}

impl FollowedViews {
    /// Adds a reader. Call [`leave`](Self::leave) when it leaves.
    pub(super) fn join(
        &mut self,
        topic: &Topic,
        name: ViewName,
        now: Instant,
    ) -> Result<watch::Receiver<Newest>, TooManyViews> {
        if self.views.len() >= VIEWS_MAX && !self.views.contains_key(topic) {
            return Err(TooManyViews);
        }
        let view = self.views.entry(topic.clone()).or_insert_with(|| {
            self.counter += 1;
            self.added.insert(topic.clone());
            View::new(self.counter, name, now)
        });
        view.readers += 1;
        Ok(view.newest.subscribe())
    }

    pub(super) fn leave(&mut self, topic: &Topic) {
        let Some(view) = self.views.get_mut(topic) else { return };
        view.readers -= 1;
        if view.readers == 0 {
            self.views.remove(topic);
            self.added.remove(topic);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.views.is_empty()
    }

    /// The first questions of new views.
    pub(super) fn ask_added(&mut self, now: Instant) -> Vec<Question> {
        let added = std::mem::take(&mut self.added);
        added.iter().filter_map(|topic| self.views.get_mut(topic)?.ask(topic, now)).collect()
    }

    /// The questions of all views that wait for no answer.
    pub(super) fn ask_all(&mut self, now: Instant) -> Vec<Question> {
        self.views.iter_mut().filter_map(|(topic, view)| view.ask(topic, now)).collect()
    }

    /// Forgets all questions, because their answers are lost.
    pub(super) fn forget_questions(&mut self) {
        self.views.values_mut().for_each(|view| view.is_asked = false);
    }

    /// Returns the message for a changed view.
    pub(super) fn answer(&mut self, question: &Question, answer: BookAnswer, now: Instant) -> Option<Arc<Broadcast>> {
        let view = self.views.get_mut(&question.topic).filter(|view| view.id == question.view_id)?;
        view.is_asked = false;
        let has_changed = view.follower.apply(answer, question.asked_at);
        // An answer can be too old when it arrives, for example after a pause of this node.
        let has_expired = view.follower.expire(now);
        (has_changed || has_expired).then(|| view.publish(&question.topic, &mut self.counter, now))
    }

    /// Returns the messages for the views whose owners have become too late.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<Arc<Broadcast>> {
        let views = self.views.iter_mut();
        views
            .filter_map(|(topic, view)| view.follower.expire(now).then(|| view.publish(topic, &mut self.counter, now)))
            .collect()
    }
}

impl View {
    fn new(id: u64, ViewName { symbol, shape }: ViewName, now: Instant) -> Self {
        Self {
            id,
            readers: 0,
            follower: BookFollower::new(symbol, shape, now),
            has_step: shape.step.is_some(),
            is_asked: false,
            newest: watch::Sender::new(None),
            _counted: Counted::of(&gauge!(metrics::BOOK_VIEWS)),
        }
    }

    fn ask(&mut self, topic: &Topic, now: Instant) -> Option<Question> {
        (!std::mem::replace(&mut self.is_asked, true)).then(|| Question {
            symbol: self.follower.symbol().clone(),
            query: self.follower.query(),
            has_step: self.has_step,
            topic: topic.clone(),
            view_id: self.id,
            asked_at: now,
        })
    }

    /// A stale view begins an epoch. So it replaces the waiting views, and no `max_rate` delays it.
    fn publish(&self, topic: &Topic, counter: &mut u64, now: Instant) -> Arc<Broadcast> {
        let last = self.newest.borrow().as_ref().map(|(_, stamp)| *stamp);
        let (role, stamp) = if let Some(last) = last.filter(|_| self.follower.stale_reason().is_none()) {
            (Role::Update, Stamp { seq: last.seq + 1, ..last })
        } else {
            *counter += 1;
            (Role::Snapshot, Stamp { epoch: Epoch { clock: *counter, ..Epoch::default() }, seq: 0 })
        };
        let json = self.follower.to_json();
        self.newest.send_replace(Some((json.clone(), stamp)));
        Arc::new(Broadcast::latest(topic.clone(), EVENT.into(), Payload::Json(json), role, stamp, now))
    }
}

#[cfg(test)]
mod tests;
