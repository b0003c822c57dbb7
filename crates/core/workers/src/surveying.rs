//! Looks at all sockets or topics of a worker, some of them in each turn.

use std::{cmp::Reverse, collections::BinaryHeap, sync::Arc, time::Instant};

use futures_util::future::join_all;
use hashbrown::HashMap;
use tickwire_pubsub::Topic;
use tokio::sync::oneshot;

use crate::{
    command::Command,
    pool::Pool,
    shared::Shared,
    socket::Socket,
    survey::{
        ClosedSocket, SocketMemory, SocketNumber, SocketOrder, SocketQuery, SocketReport, TopicQuery, TopicReport,
        UserQuery, UserReport,
    },
    topics::LocalTopic,
    traffic::Period,
    worker::Worker,
};

/// How many of them a worker looks at in one turn. This takes less than half a millisecond.
const SOCKETS_PER_TURN: usize = 1_024;
const TOPICS_PER_TURN: usize = 4_096;

/// A question to a worker that is not answered yet.
pub(crate) enum Survey {
    Sockets(SocketSurvey),
    Topics(TopicSurvey),
    Users(UserSurvey),
    Memory(MemorySurvey),
}

pub(crate) struct SocketSurvey {
    worker: u16,
    query: SocketQuery,
    /// The key of the next socket.
    next: usize,
    /// The best sockets so far, with the last one on top.
    best: BinaryHeap<Reverse<(u64, usize)>>,
    answer: oneshot::Sender<Vec<SocketReport>>,
}

pub(crate) struct TopicSurvey {
    query: TopicQuery,
    /// How many topics were looked at. Those that come or go in the meantime may be missing.
    seen: usize,
    best: BinaryHeap<Reverse<(u64, Topic)>>,
    answer: oneshot::Sender<Vec<TopicReport>>,
}

/// The users of a worker by name. The name in the report is empty.
type Users = HashMap<String, UserReport>;

pub(crate) struct UserSurvey {
    query: UserQuery,
    /// The key of the next socket.
    next: usize,
    users: Users,
    answer: oneshot::Sender<Users>,
}

pub(crate) struct MemorySurvey {
    /// The key of the next socket.
    next: usize,
    memory: SocketMemory,
    answer: oneshot::Sender<SocketMemory>,
}

impl Pool {
    /// The number of workers.
    pub(crate) fn count(&self) -> usize {
        self.0.workers.len()
    }

    /// The last 1,000 sockets that were closed, the newest first.
    #[must_use]
    pub fn closed_sockets(&self) -> Vec<ClosedSocket> {
        self.0.node.closed()
    }

    /// Closes a socket with 1001 `disconnected`. Returns whether its worker exists.
    pub fn disconnect(&self, socket: SocketNumber) -> bool {
        let worker = self.0.workers.get(usize::from(socket.worker));
        worker.is_some_and(|worker| worker.commands.send(Command::Disconnect(socket.number)))
    }

    /// The first sockets of each worker.
    pub(crate) async fn survey_sockets(&self, query: SocketQuery) -> Vec<SocketReport> {
        let query = SocketQuery { filter: query.filter.to_lowercase(), ..query };
        let ask = |worker, answer| {
            Survey::Sockets(SocketSurvey { worker, query: query.clone(), next: 0, best: BinaryHeap::new(), answer })
        };
        self.ask_workers(ask).await.into_iter().flatten().collect()
    }

    /// The first topics of each worker.
    pub(crate) async fn survey_topics(&self, query: TopicQuery) -> Vec<TopicReport> {
        let query = TopicQuery { filter: query.filter.to_lowercase(), ..query };
        let ask =
            |_, answer| Survey::Topics(TopicSurvey { query: query.clone(), seen: 0, best: BinaryHeap::new(), answer });
        self.ask_workers(ask).await.into_iter().flatten().collect()
    }

    /// The users of each worker.
    pub(crate) async fn survey_users(&self, query: UserQuery) -> Vec<Users> {
        let query = UserQuery { filter: query.filter.to_lowercase(), ..query };
        let ask = |_, answer| Survey::Users(UserSurvey { query: query.clone(), next: 0, users: Users::new(), answer });
        self.ask_workers(ask).await
    }

    /// The memory of the sockets of each worker.
    pub(crate) async fn survey_memory(&self) -> Vec<SocketMemory> {
        self.ask_workers(|_, answer| Survey::Memory(MemorySurvey { next: 0, memory: SocketMemory::default(), answer }))
            .await
    }

    /// The answers of all workers. `survey` gets the number of the worker. A worker that has ended gives no answer.
    async fn ask_workers<T>(&self, survey: impl Fn(u16, oneshot::Sender<T>) -> Survey) -> Vec<T> {
        let ask = |(worker, shared): (u16, &Arc<Shared>)| {
            let (answer, answered) = oneshot::channel();
            shared.commands.send(Command::Survey(Box::new(survey(worker, answer))));
            answered
        };
        join_all((0..).zip(&self.0.workers).map(ask)).await.into_iter().flatten().collect()
    }
}

impl Worker {
    /// Continues with the oldest question. If this panics, its answer is missing.
    pub(crate) fn continue_survey(&mut self) {
        let Some(survey) = self.surveys.pop_front() else { return };
        match *survey {
            Survey::Sockets(survey) => self.survey_sockets(survey),
            Survey::Topics(survey) => self.survey_topics(survey),
            Survey::Users(survey) => self.survey_users(survey),
            Survey::Memory(survey) => self.survey_memory(survey),
        }
    }

    fn survey_users(&mut self, mut survey: UserSurvey) {
        if survey.answer.is_closed() {
            return;
        }
        let (period, sockets) = (self.sockets.period, &self.sockets.slab);
        let end = (survey.next + SOCKETS_PER_TURN).min(sockets.capacity());
        for socket in (survey.next..end).filter_map(|key| sockets.get(key)).filter(|socket| socket.is_open()) {
            let Some(user) = socket.client.user() else { continue };
            let is_excluded = survey.query.only.as_ref().is_some_and(|only| !only.contains(user));
            if is_excluded || !contains(user, &survey.query.filter) {
                continue;
            }
            let (messages_per_second, bytes_per_second) = socket.traffic.per_second(period);
            survey.users.entry_ref(user).or_default().add(&UserReport {
                user: String::new(),
                sockets: 1,
                joins: socket.joins() as u64,
                waiting_bytes: socket.outbox.bytes() as u64,
                merged: socket.outbox.merged(),
                messages_per_second,
                bytes_per_second,
            });
        }
        survey.next = end;
        if end < sockets.capacity() {
            return self.surveys.push_back(Box::new(Survey::Users(survey)));
        }
        let _ = survey.answer.send(survey.users);
    }

    fn survey_memory(&mut self, mut survey: MemorySurvey) {
        if survey.answer.is_closed() {
            return;
        }
        let sockets = &self.sockets.slab;
        let end = (survey.next + SOCKETS_PER_TURN).min(sockets.capacity());
        for socket in (survey.next..end).filter_map(|key| sockets.get(key)) {
            survey.memory.sockets += socket.memory();
            survey.memory.outboxes += socket.outbox.bytes();
        }
        survey.next = end;
        if end < sockets.capacity() {
            return self.surveys.push_back(Box::new(Survey::Memory(survey)));
        }
        let _ = survey.answer.send(survey.memory);
    }

    fn survey_sockets(&mut self, mut survey: SocketSurvey) {
        if survey.answer.is_closed() {
            return;
        }
        let (now, period, sockets) = (self.now, self.sockets.period, &self.sockets.slab);
        let end = (survey.next + SOCKETS_PER_TURN).min(sockets.capacity());
        for key in survey.next..end {
            let Some(socket) = sockets.get(key).filter(|socket| is_selected(socket, &survey.query.filter)) else {
                continue;
            };
            let number = SocketNumber { worker: survey.worker, number: socket.id };
            if survey.query.only.is_some_and(|only| only != number) {
                continue;
            }
            let rank = rank(socket, survey.query.order, now, period);
            let rank = if survey.query.reverse { !rank } else { rank };
            keep_best(&mut survey.best, (rank, key), survey.query.limit);
        }
        survey.next = end;
        if end < sockets.capacity() {
            return self.surveys.push_back(Box::new(Survey::Sockets(survey)));
        }
        let SocketSurvey { worker, query, best, answer, .. } = survey;
        let reports = best.into_iter().filter_map(|Reverse((rank, key))| {
            let socket = sockets.get(key)?;
            let (messages_per_second, bytes_per_second) = socket.traffic.per_second(period);
            let joined = socket.subscriptions.iter().flatten().map(|subscribed| subscribed.topic.clone());
            let topics: Vec<_> = joined.take(query.topics).collect();
            let own_topics = socket.client.own_topics(query.topics - topics.len());
            Some(SocketReport {
                socket: SocketNumber { worker, number: socket.id },
                client: socket.report_client(),
                joins: socket.joins(),
                topics: topics.into_iter().chain(own_topics).collect(),
                waiting_bytes: socket.outbox.bytes(),
                blocked: socket.blocked_since.map(|since| now.saturating_duration_since(since)),
                merged: socket.outbox.merged(),
                messages_per_second,
                bytes_per_second,
                idle: now.saturating_duration_since(socket.last_received_at),
                age: now.saturating_duration_since(socket.opened_at),
                rank,
            })
        });
        // Nobody may be waiting any more.
        let _ = answer.send(reports.collect());
    }

    fn survey_topics(&mut self, mut survey: TopicSurvey) {
        if survey.answer.is_closed() {
            return;
        }
        let (now, period) = (self.now, self.sockets.period);
        let TopicQuery { order, reverse, limit, .. } = survey.query;
        if let Some(only) = &survey.query.only {
            let found = only.iter().filter_map(|topic| Some(report(topic, self.topics.get_mut(topic)?, now, period)));
            let found = found.collect();
            let _ = survey.answer.send(found);
            return;
        }
        let mut seen = 0;
        for (topic, local) in self.topics.iter().skip(survey.seen).take(TOPICS_PER_TURN) {
            seen += 1;
            if contains(topic, &survey.query.filter) {
                let rank = report(topic, local, now, period).rank(order, reverse);
                keep_best(&mut survey.best, (rank, topic.clone()), limit);
            }
        }
        survey.seen += seen;
        if seen == TOPICS_PER_TURN {
            return self.surveys.push_back(Box::new(Survey::Topics(survey)));
        }
        let best = survey.best.into_iter();
        let found = best.filter_map(|Reverse((_, topic))| {
            let local = self.topics.get_mut(&topic)?;
            Some(report(&topic, local, now, period))
        });
        let _ = survey.answer.send(found.collect());
    }
}

/// Adds an entry if it is among the first ones.
fn keep_best<T: Ord>(best: &mut BinaryHeap<Reverse<T>>, entry: T, limit: usize) {
    if best.len() < limit {
        best.push(Reverse(entry));
    } else if let Some(mut last) = best.peek_mut()
        && last.0 < entry
    {
        *last = Reverse(entry);
    }
}

fn is_selected(socket: &Socket, filter: &str) -> bool {
    let client = &socket.client;
    let is_found = || {
        let texts = [client.user(), client.id()];
        filter.is_empty()
            || texts.into_iter().flatten().any(|text| contains(text, filter))
            || contains(&client.peer().to_string(), filter)
    };
    socket.is_open() && is_found()
}

/// Whether a text contains the filter, which is in lower case.
fn contains(text: &str, filter: &str) -> bool {
    filter.is_empty() || text.to_lowercase().contains(filter)
}

fn rank(socket: &Socket, order: SocketOrder, now: Instant, period: Period) -> u64 {
    let micros = |since: Instant| u64::try_from(now.saturating_duration_since(since).as_micros()).unwrap_or(u64::MAX);
    match order {
        SocketOrder::Waiting => socket.outbox.bytes() as u64,
        SocketOrder::Blocked => socket.blocked_since.map_or(0, |since| 1 + micros(since)),
        SocketOrder::Merged => socket.outbox.merged(),
        SocketOrder::Messages => socket.traffic.per_second(period).0,
        SocketOrder::Bytes => socket.traffic.per_second(period).1,
        SocketOrder::Joins => socket.joins() as u64,
        SocketOrder::Idle => micros(socket.last_received_at),
        SocketOrder::Age => micros(socket.opened_at),
    }
}

fn report(topic: &Topic, local: &LocalTopic, now: Instant, period: Period) -> TopicReport {
    let (messages_per_second, bytes_per_second) = local.traffic.per_second(period);
    let quiet = local.last_message_at.map(|at| now.saturating_duration_since(at));
    let published = messages_per_second as f64;
    let to_limited = local.limited.as_ref().map_or(0.0, |limited| limited.deliveries_per_second(published));
    TopicReport {
        topic: topic.clone(),
        subscribers: local.joins() as u64,
        messages_per_second,
        bytes_per_second,
        deliveries_per_second: published * local.subscribers.len() as f64 + to_limited,
        quiet,
    }
}
