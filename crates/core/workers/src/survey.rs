//! What operators can ask about the sockets and topics of a node.

use std::{cmp::Reverse, net::SocketAddr, time::Duration};

use hashbrown::{HashMap, HashSet};
use tickwire_pubsub::Topic;

use crate::{close::CloseReason, pool::Pool};

/// What sockets are sorted by. The largest value comes first.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum SocketOrder {
    /// The data that waits because the client reads too slowly.
    #[default]
    Waiting,
    /// The time for which the client has accepted no data.
    Blocked,
    /// The number of updates that were replaced by newer ones before the client could read them.
    Merged,
    /// Messages per second to the client.
    Messages,
    /// Bytes per second to the client.
    Bytes,
    /// The number of subscriptions.
    Joins,
    /// The time since the client sent something.
    Idle,
    /// The time since the socket was opened.
    Age,
}

/// Selects sockets.
#[derive(Debug, Default, Clone)]
pub struct SocketQuery {
    /// What the list is sorted by.
    pub order: SocketOrder,
    /// Whether the smallest value comes first.
    pub reverse: bool,
    /// Only sockets whose address, user or id contains this text, in any case.
    pub filter: String,
    /// Only this socket.
    pub only: Option<SocketNumber>,
    /// The maximum number of sockets.
    pub limit: usize,
    /// The maximum number of topics of each socket.
    pub topics: usize,
}

/// Identifies a socket of a node. Numbers are not reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SocketNumber {
    /// The worker that owns the socket.
    pub worker: u16,
    /// The number of the socket in this worker.
    pub number: u64,
}

/// A socket and its client.
#[derive(Debug, Clone)]
pub struct SocketReport<C = ClientReport> {
    /// Identifies the socket.
    pub socket: SocketNumber,
    /// The client.
    pub client: C,
    /// The number of channels.
    pub joins: usize,
    /// Some of the topics of these channels.
    pub topics: Vec<Topic>,
    /// The bytes that wait because the client reads too slowly.
    pub waiting_bytes: usize,
    /// For how long the client has accepted no data, although some is waiting.
    pub blocked: Option<Duration>,
    /// The number of updates that were replaced by newer ones before the client could read them.
    pub merged: u64,
    /// Messages per second to the client.
    pub messages_per_second: u64,
    /// Bytes per second to the client.
    pub bytes_per_second: u64,
    /// The time since the client sent something.
    pub idle: Duration,
    /// The time since the socket was opened.
    pub age: Duration,
    pub(crate) rank: u64,
}

impl<C> SocketReport<C> {
    /// Describes the client in another way. `None` leaves the socket out.
    pub fn with_client<D>(self, describe: impl FnOnce(C) -> Option<D>) -> Option<SocketReport<D>> {
        let Self { socket, client, joins, topics, waiting_bytes, blocked, merged, rank, .. } = self;
        let Self { messages_per_second, bytes_per_second, idle, age, .. } = self;
        let client = describe(client)?;
        Some(SocketReport {
            socket,
            client,
            joins,
            topics,
            waiting_bytes,
            blocked,
            merged,
            messages_per_second,
            bytes_per_second,
            idle,
            age,
            rank,
        })
    }
}

/// The client of a socket.
#[derive(Debug, Clone)]
pub struct ClientReport {
    /// Its address.
    pub peer: SocketAddr,
    /// The user that it has authenticated as.
    pub user: Option<String>,
    /// The identifier for disconnecting it.
    pub id: Option<String>,
    /// The protocol and its version.
    pub protocol: &'static str,
    /// How it is connected: `tcp`, `tls`, or the name of a [custom link](crate::CustomLink).
    pub transport: &'static str,
}

/// A socket that was closed.
#[derive(Debug, Clone)]
pub struct ClosedSocket<C = ClientReport> {
    /// The client.
    pub client: C,
    /// Why it was closed.
    pub reason: CloseReason,
    /// When it was closed, in microseconds since the Unix epoch.
    pub at: i64,
    /// For how long it was open.
    pub age: Duration,
    /// The number of its channels.
    pub joins: usize,
    /// The bytes that were waiting.
    pub waiting_bytes: usize,
    /// The number of updates that were replaced by newer ones before the client could read them.
    pub merged: u64,
}

impl<C> ClosedSocket<C> {
    /// Describes the client in another way. `None` leaves the socket out.
    pub fn with_client<D>(self, describe: impl FnOnce(C) -> Option<D>) -> Option<ClosedSocket<D>> {
        let Self { client, reason, at, age, joins, waiting_bytes, merged } = self;
        Some(ClosedSocket { client: describe(client)?, reason, at, age, joins, waiting_bytes, merged })
    }
}

/// What topics are sorted by. The largest value comes first.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum TopicOrder {
    /// Messages per second to all subscribers together.
    #[default]
    Deliveries,
    /// Published messages per second.
    Messages,
    /// Published bytes per second.
    Bytes,
    /// The number of subscribers.
    Subscribers,
}

/// Selects topics.
#[derive(Debug, Default, Clone)]
pub struct TopicQuery {
    /// What the list is sorted by.
    pub order: TopicOrder,
    /// Whether the smallest value comes first.
    pub reverse: bool,
    /// Only topics whose name contains this text, in any case.
    pub filter: String,
    /// Only these topics.
    pub only: Option<HashSet<Topic>>,
    /// The maximum number of topics.
    pub limit: usize,
}

/// A topic that sockets of this node have joined.
#[derive(Debug, Clone)]
pub struct TopicReport {
    /// The topic.
    pub topic: Topic,
    /// The number of sockets in it.
    pub subscribers: u64,
    /// Published messages per second.
    pub messages_per_second: u64,
    /// Published bytes per second.
    pub bytes_per_second: u64,
    /// An estimate of the messages per second to all subscribers, each within its `max_rate`.
    pub deliveries_per_second: f64,
    /// The time since the last message. `None` without one.
    pub quiet: Option<Duration>,
}

impl TopicReport {
    pub(crate) fn rank(&self, order: TopicOrder, reverse: bool) -> u64 {
        let rank = match order {
            // The bits of positive floats have the same order as their values.
            TopicOrder::Deliveries => self.deliveries_per_second.to_bits(),
            TopicOrder::Messages => self.messages_per_second,
            TopicOrder::Bytes => self.bytes_per_second,
            TopicOrder::Subscribers => self.subscribers,
        };
        if reverse { !rank } else { rank }
    }
}

/// What users are sorted by. The largest value comes first.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum UserOrder {
    /// The number of sockets.
    #[default]
    Sockets,
    /// The number of subscriptions.
    Joins,
    /// The data that waits because the clients read too slowly.
    Waiting,
    /// The number of updates that were replaced by newer ones before the clients could read them.
    Merged,
    /// Messages per second to the user.
    Messages,
    /// Bytes per second to the user.
    Bytes,
}

/// Selects users.
#[derive(Debug, Default, Clone)]
pub struct UserQuery {
    /// What the list is sorted by.
    pub order: UserOrder,
    /// Whether the smallest value comes first.
    pub reverse: bool,
    /// Only users whose name contains this text, in any case.
    pub filter: String,
    /// Only these users.
    pub only: Option<HashSet<String>>,
    /// The maximum number of users.
    pub limit: usize,
}

/// All sockets of a user on this node.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct UserReport {
    /// The name in the token of the user.
    pub user: String,
    /// The number of sockets.
    pub sockets: u64,
    /// The number of channels.
    pub joins: u64,
    /// The bytes that wait because the clients read too slowly.
    pub waiting_bytes: u64,
    /// The number of updates that were replaced by newer ones before the clients could read them.
    pub merged: u64,
    /// Messages per second to the user.
    pub messages_per_second: u64,
    /// Bytes per second to the user.
    pub bytes_per_second: u64,
}

impl UserReport {
    /// Adds other sockets of the same user.
    pub(crate) fn add(&mut self, other: &Self) {
        self.sockets += other.sockets;
        self.joins += other.joins;
        self.waiting_bytes += other.waiting_bytes;
        self.merged += other.merged;
        self.messages_per_second += other.messages_per_second;
        self.bytes_per_second += other.bytes_per_second;
    }

    fn rank(&self, order: UserOrder, reverse: bool) -> u64 {
        let rank = match order {
            UserOrder::Sockets => self.sockets,
            UserOrder::Joins => self.joins,
            UserOrder::Waiting => self.waiting_bytes,
            UserOrder::Merged => self.merged,
            UserOrder::Messages => self.messages_per_second,
            UserOrder::Bytes => self.bytes_per_second,
        };
        if reverse { !rank } else { rank }
    }
}

/// The memory of all sockets of this node. Buffers in the kernel and of TLS are not part of it.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct SocketMemory {
    /// The state of the sockets and their channels.
    pub sockets: usize,
    /// The data that waits for slow clients.
    pub outboxes: usize,
}

impl Pool {
    /// The users that come first in the order of the query. Sockets without a user are left out.
    pub async fn users(&self, query: UserQuery) -> Vec<UserReport> {
        let UserQuery { order, reverse, limit, .. } = query;
        let mut workers = self.survey_users(query).await.into_iter();
        let mut users = workers.next().unwrap_or_default();
        for (user, report) in workers.flatten() {
            users.entry(user).or_default().add(&report);
        }
        let named = |(user, report)| UserReport { user, ..report };
        let mut users: Vec<_> = users.into_iter().map(named).collect();
        users.sort_by_key(|user| Reverse(user.rank(order, reverse)));
        users.truncate(limit);
        users
    }

    /// The memory of all sockets.
    pub async fn memory(&self) -> SocketMemory {
        let workers = self.survey_memory().await;
        let add = |sum: SocketMemory, worker: SocketMemory| SocketMemory {
            sockets: sum.sockets + worker.sockets,
            outboxes: sum.outboxes + worker.outboxes,
        };
        workers.into_iter().fold(SocketMemory::default(), add)
    }

    /// The sockets that come first in the order of the query. Workers look at some sockets in each of their turns, so that this delays nothing.
    pub async fn sockets(&self, query: SocketQuery) -> Vec<SocketReport> {
        let limit = query.limit;
        let mut sockets = self.survey_sockets(query).await;
        sockets.sort_by_key(|socket| Reverse(socket.rank));
        sockets.truncate(limit);
        sockets
    }

    /// The topics that come first in the order of the query.
    pub async fn topics(&self, query: TopicQuery) -> Vec<TopicReport> {
        let TopicQuery { order, reverse, limit, .. } = query;
        let mut topics = unite(self.survey_topics(query.clone()).await);
        if query.only.is_none() && self.count() > 1 {
            // Another worker may have more subscribers of a topic without listing it.
            let only = Some(topics.iter().map(|report| report.topic.clone()).collect());
            topics = unite(self.survey_topics(TopicQuery { only, limit: usize::MAX, ..query }).await);
        }
        topics.sort_by_key(|topic| Reverse(topic.rank(order, reverse)));
        topics.truncate(limit);
        topics
    }
}

/// Adds up the subscribers of all workers. Each worker gets all messages.
fn unite(reports: Vec<TopicReport>) -> Vec<TopicReport> {
    let mut topics: HashMap<Topic, TopicReport> = HashMap::with_capacity(reports.len());
    for report in reports {
        let Some(known) = topics.get_mut(&report.topic) else {
            topics.insert(report.topic.clone(), report);
            continue;
        };

        known.deliveries_per_second += report.deliveries_per_second;
        known.subscribers += report.subscribers;
        known.messages_per_second = known.messages_per_second.max(report.messages_per_second);
        known.bytes_per_second = known.bytes_per_second.max(report.bytes_per_second);
        known.quiet = known.quiet.into_iter().chain(report.quiet).min();
    }
    topics.into_values().collect()
}
