//! The task of the rooms: it delivers relayed messages, runs the rounds, and reacts to changes of the cluster.

use std::{collections::BTreeSet, future::poll_fn, pin::pin, sync::atomic::Ordering, task::Poll, time::Duration};

use futures_util::{FutureExt as _, Stream, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use tickwire_faults::mutated;
use tickwire_pubsub::{DroppedTopics, NodeId, RequestError, requests::CallError};

use super::{
    Interruption, RoomMutation, Rooms,
    catch_up::{NewsForFollowers, Round},
    cluster::{Agenda, Cluster, Departure, home_in},
    publish::HOME_TIMEOUT,
    relay,
    wire::RoomNews,
};

/// The time between two ticks of [`Rooms::run`]. A failed round, and the report of a dropped message, wait for the next one.
pub const TICK: Duration = Duration::from_millis(250);

/// No round starts in the background while this many run. After a change of the cluster, all rooms may need one.
const ROUNDS_MAX: usize = 256;

/// The most rooms that are reviewed in one go. Relayed messages are delivered in between.
const ROOMS_PER_TURN: usize = 500;

/// The futures that the task drives.
#[derive(Default)]
struct Jobs<'a> {
    rounds: FuturesUnordered<BoxFuture<'a, Option<NewsForFollowers>>>,
    /// At most one review.
    reviews: FuturesUnordered<BoxFuture<'a, ()>>,
    /// Requests to other nodes. Their lanes and deadlines limit them.
    requests: FuturesUnordered<BoxFuture<'a, ()>>,
}

impl Jobs<'_> {
    fn is_empty(&self) -> bool {
        self.rounds.is_empty() && self.reviews.is_empty() && self.requests.is_empty()
    }
}

impl Agenda {
    fn is_empty(&self) -> bool {
        let has_rooms = !self.urgent.is_empty() || !self.background.is_empty() || !self.failed.is_empty();
        !has_rooms && !self.is_review_due && self.drops.is_empty()
    }
}

impl Rooms {
    /// Does the work of a node in a cluster. `ticks` must yield once per [`TICK`]. Never ends.
    pub async fn run(&self, ticks: impl Stream<Item = ()>) {
        let Some(cluster) = &self.cluster else { return std::future::pending().await };
        let mut ticks = pin!(ticks);
        let mut jobs = Jobs::default();
        poll_fn(|context| {
            cluster.relay.waker.register(context.waker());
            self.deliver_relayed(cluster);
            while let Poll::Ready(Some(())) = ticks.poll_next_unpin(context) {
                self.tick(cluster, &mut jobs);
            }
            self.start_jobs(cluster, &mut jobs);
            let mut has_ended_jobs = false;
            while let Poll::Ready(Some(news)) = jobs.rounds.poll_next_unpin(context) {
                jobs.requests.extend(news.map(|(news, followers)| inform(cluster, news, followers).boxed()));
                has_ended_jobs = true;
            }
            for others in [&mut jobs.reviews, &mut jobs.requests] {
                while let Poll::Ready(Some(())) = others.poll_next_unpin(context) {
                    has_ended_jobs = true;
                }
            }
            if has_ended_jobs {
                // Others may have waited for their end.
                context.waker().wake_by_ref();
            }
            Poll::Pending
        })
        .await
    }

    /// Refuses further messages, waits until the other nodes have all messages and histories of this one, and says farewell. Without the farewell, the
    /// end of this node interrupts the members of all rooms without a history.
    pub async fn leave(&self) {
        let Some(cluster) = &self.cluster else { return };
        cluster.is_leaving.store(true, Ordering::Relaxed);
        cluster.plan(|agenda| agenda.departure = Departure::HandingOver);
        poll_fn(|context| {
            let mut agenda = cluster.agenda.lock();
            agenda.departure_waker = Some(context.waker().clone());
            if agenda.departure == Departure::Done { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    fn tick<'a>(&'a self, cluster: &'a Cluster, jobs: &mut Jobs<'a>) {
        // Without these calls, silence would look like a pause.
        cluster.period(self.host.now().instant);
        self.collect_drops(cluster);
        let mut agenda = cluster.agenda.lock();
        let mut failed = std::mem::take(&mut agenda.failed);
        agenda.background.append(&mut failed);
        for (node, dropped) in agenda.drops.take() {
            jobs.requests.push(inform(cluster, RoomNews::Dropped(dropped), vec![node]).boxed());
        }
    }

    fn collect_drops(&self, cluster: &Cluster) {
        for (node, dropped) in self.pubsub.take_drops() {
            if !mutated(RoomMutation::DropsUnreported) {
                cluster.agenda.lock().drops.add_all(&node, &dropped);
            }
        }
    }

    fn start_jobs<'a>(&'a self, cluster: &'a Cluster, jobs: &mut Jobs<'a>) {
        let mut agenda = cluster.agenda.lock();
        let is_link_interrupted = std::mem::take(&mut agenda.is_link_interrupted);
        if jobs.reviews.is_empty() && std::mem::take(&mut agenda.is_review_due) {
            jobs.reviews.push(self.review(cluster, std::mem::take(&mut agenda.doubted)).boxed());
        }
        let may_depart = agenda.departure == Departure::HandingOver;
        let urgent = std::mem::take(&mut agenda.urgent);
        let has_background = !agenda.background.is_empty();
        drop(agenda);
        if is_link_interrupted {
            cluster.unordered.lock().interrupt(|_| true, Interruption::Link, &*self.host);
        }
        let start = |room| Round::begin(cluster, room).map(|round| self.catch_up(round).boxed());
        jobs.rounds.extend(urgent.into_values().filter_map(start));
        while has_background && jobs.rounds.len() < ROUNDS_MAX {
            let Some((_, room)) = cluster.agenda.lock().background.pop_first() else { break };
            jobs.rounds.extend(start(room));
        }
        if may_depart && jobs.is_empty() {
            self.collect_drops(cluster);
            let mut agenda = cluster.agenda.lock();
            if agenda.is_empty() {
                agenda.departure = Departure::SayingFarewell;
                jobs.requests.push(say_farewell(cluster).boxed());
            }
        }
    }

    /// Finds the replicas that have a new home, or may have missed messages from one of the `doubted` nodes.
    async fn review(&self, cluster: &Cluster, doubted: BTreeSet<NodeId>) {
        for rooms in self.store.all().chunks(ROOMS_PER_TURN) {
            let view = cluster.peers.view();
            for room in rooms {
                let home = home_in(&view, &room.topic);
                let mut state = room.state.lock();
                let (_, replica) = state.parts();
                replica.set_home(home);
                // Messages of other nodes reach a follower through the home.
                replica.is_stale |= if *home == self.local { !doubted.is_empty() } else { doubted.contains(home) };
                cluster.compare_soon(room, replica);
            }
            yield_now().await;
        }
    }
}

/// Sends news to other nodes. If a lane is full, the node is informed with the next tick. If the link breaks, the node notices that itself.
async fn inform(cluster: &Cluster, news: RoomNews, nodes: Vec<NodeId>) {
    let answers: Vec<_> = nodes.iter().map(|node| cluster.peers.ask(node, &news, HOME_TIMEOUT)).collect();
    for (node, answer) in nodes.iter().zip(answers) {
        if answer.await != Err(CallError::Request(RequestError::Full)) {
            continue;
        }
        let unsent = match &news {
            RoomNews::Sent { topic, .. } => &DroppedTopics::Listed(relay::topic_for(topic).into_iter().collect()),
            RoomNews::Dropped(dropped) => dropped,
            RoomNews::Leaving => continue,
        };
        cluster.agenda.lock().drops.add_all(node, unsent);
    }
}

async fn say_farewell(cluster: &Cluster) {
    inform(cluster, RoomNews::Leaving, cluster.peers.links().nodes()).await;
    let mut agenda = cluster.agenda.lock();
    agenda.departure = Departure::Done;
    if let Some(waker) = agenda.departure_waker.take() {
        waker.wake();
    }
}

/// Lets the other jobs and tasks run.
async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
