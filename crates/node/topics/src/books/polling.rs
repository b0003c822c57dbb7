//! Asks the owners for the followed views, and publishes the changed ones.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_faults::{Unit, point};
use tickwire_market::Market;
use tickwire_pubsub::{Broadcast, NodeId, PubSub, ticks_every};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::views::{FollowedViews, Question};

const INTERVAL: Duration = Duration::from_millis(100);

/// This node writes so many of its own views at a time. Then the answers of other owners have their turn.
const OWN_VIEWS_AT_ONCE: usize = 128;

/// A view with a step can add up all levels of its book. So an owner gets only so many at a time, apart from the other
/// views.
const GROUPED_VIEWS_AT_ONCE: usize = 32;

/// Views that are read together. They wait for no others.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Queue {
    /// `None` is this node.
    owner: Option<NodeId>,
    has_step: bool,
}

/// Held while grouped views are read, so that slow rounds do not run side by side.
type Turn = Arc<tokio::sync::Mutex<()>>;

#[derive(Debug)]
pub(super) struct Poller {
    market: Market,
    pubsub: PubSub,
    pub(super) views: Mutex<FollowedViews>,
    pub(super) has_new_view: Notify,
}

impl Poller {
    pub(super) fn new(market: Market, pubsub: PubSub) -> Self {
        Self { market, pubsub, views: Mutex::default(), has_new_view: Notify::new() }
    }

    /// Runs until cancelled. Only this task publishes, which keeps the order.
    pub(super) async fn run(self: Arc<Self>, cancel: CancellationToken) {
        self.views.lock().forget_questions();
        let mut ticks = ticks_every(INTERVAL);
        let mut requests = FuturesUnordered::new();
        let mut turns = HashMap::<Queue, Turn>::new();
        loop {
            let is_idle = self.views.lock().is_empty();
            let questions = tokio::select! {
                () = cancel.cancelled() => return,
                Some(()) = requests.next() => continue,
                () = self.has_new_view.notified() => self.views.lock().ask_added(Instant::now()),
                _ = ticks.tick(), if !is_idle => self.begin_round(),
            };
            turns.retain(|_, turn| Arc::strong_count(turn) > 1);
            for (queue, questions) in self.by_queue(questions) {
                let turn = Arc::clone(turns.entry(queue.clone()).or_default());
                requests.push(self.ask(queue, turn, questions));
            }
        }
    }

    fn begin_round(&self) -> Vec<Question> {
        point(Unit::Upkeep, || "views of books");
        let now = Instant::now();
        let expired = self.views.lock().expire(now);
        self.publish(&expired);
        self.views.lock().ask_all(now)
    }

    fn by_queue(&self, questions: Vec<Question>) -> HashMap<Queue, Vec<Question>> {
        let mut queues = HashMap::<_, Vec<_>>::new();
        for question in questions {
            let queue = Queue { owner: self.market.owner_elsewhere(&question.symbol), has_step: question.has_step };
            queues.entry(queue).or_default().push(question);
        }
        queues
    }

    async fn ask(&self, queue: Queue, turn: Turn, questions: Vec<Question>) {
        let _turn = if queue.has_step { Some(turn.lock().await) } else { None };
        let at_once = match queue {
            Queue { has_step: true, .. } => GROUPED_VIEWS_AT_ONCE,
            Queue { owner: None, .. } => OWN_VIEWS_AT_ONCE,
            Queue { owner: Some(_), .. } => usize::MAX,
        };
        for some in questions.chunks(at_once) {
            self.read(queue.owner.as_ref(), some).await;
            tokio::task::yield_now().await;
        }
    }

    async fn read(&self, owner: Option<&NodeId>, questions: &[Question]) {
        let queries: Vec<_> = questions.iter().map(|question| question.query.clone()).collect();
        let answers = self.market.read_books(owner, &queries).await;
        let now = Instant::now();
        let answered = questions.iter().zip(answers);
        let changed = answered.filter_map(|(question, answer)| self.views.lock().answer(question, answer, now));
        self.publish(&changed.collect::<Vec<_>>());
    }

    fn publish(&self, views: &[Arc<Broadcast>]) {
        if !views.is_empty() {
            self.pubsub.dispatch(views);
        }
    }
}
