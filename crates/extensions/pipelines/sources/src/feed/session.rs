//! One connection of a feed. It finds the partitions, and starts and stops their readers as the assignment says.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tickwire_connectors::{BrokerError, Connection, ErrorKind, Partition, Start};
use tokio::{sync::watch, task::JoinSet};
use tokio_util::sync::CancellationToken;

use super::Feed;
use crate::{
    PartitionStatus,
    names::PartitionKey,
    node::TICK,
    partition::{End, PartitionReader},
};

/// How often the message broker is asked for new partitions.
const LIST_INTERVAL: Duration = Duration::from_secs(10);

/// The same while a topic or a partition fails.
const LIST_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// For each topic, the hashes of the partitions that it had when the group began to read it.
pub(super) type KnownPartitions = BTreeMap<String, BTreeSet<u64>>;

/// A partition that exists.
#[derive(Debug, Clone)]
struct Listed {
    partition: Partition,
    key: PartitionKey,
    /// Where to start without a committed offset.
    start: Start,
}

pub(super) struct Session<'a> {
    feed: &'a Arc<Feed>,
    connection: Arc<dyn Connection>,
    /// The topics that this node announces.
    topics: BTreeSet<u64>,
    /// The tokens that stop the readers, by the hashes of their partitions. A reader that waits for a declined
    /// partition keeps its token.
    reading: BTreeMap<u64, CancellationToken>,
    readers: JoinSet<()>,
}

/// This node reads a partition until this is dropped.
struct Claim {
    feed: Arc<Feed>,
    partition: u64,
}

/// This node declines a partition, so that another node reads it, until this is dropped.
struct Refusal {
    feed: Arc<Feed>,
    partition: u64,
}

impl<'a> Session<'a> {
    pub(super) fn new(feed: &'a Arc<Feed>, connection: Arc<dyn Connection>) -> Self {
        Self { feed, connection, topics: BTreeSet::new(), reading: BTreeMap::new(), readers: JoinSet::new() }
    }

    /// Reads until the feed is stopped or the connection fails. Then the readers finish, and other nodes take the
    /// partitions.
    pub(super) async fn run(
        mut self,
        known: &mut KnownPartitions,
        stop: &CancellationToken,
    ) -> Result<(), BrokerError> {
        let (lists, listed) = watch::channel(Vec::new());
        let feed = self.feed;
        let connection = Arc::clone(&self.connection);
        let ended = tokio::select! {
            biased;
            () = stop.cancelled() => Ok(()),
            error = list_repeatedly(feed, &*connection, known, &lists) => Err(error),
            error = self.follow_assignment(listed) => Err(error),
        };
        self.assign(&[]);
        while self.readers.join_next().await.is_some() {}
        ended
    }

    /// Returns only after a reader has panicked.
    async fn follow_assignment(&mut self, mut listed: watch::Receiver<Vec<Listed>>) -> BrokerError {
        loop {
            self.assign(&listed.borrow_and_update());
            self.feed.metrics.show(&self.feed.status());
            tokio::select! {
                biased;
                Some(Err(panic)) = self.readers.join_next() => {
                    return BrokerError::new(ErrorKind::Unavailable, format!("internal error: {panic}"));
                }
                _ = listed.changed() => {}
                () = tokio::time::sleep(TICK) => {}
            }
        }
    }

    /// Announces the topics of these partitions, and reads the partitions of this node.
    fn assign(&mut self, listed: &[Listed]) {
        let node = &self.feed.node;
        let view = node.peers.view();
        let mut assignment = node.assignment.lock();
        let version = assignment.own().version;
        let topics: BTreeSet<_> = listed.iter().map(|listed| listed.key.topic).collect();
        self.topics.difference(&topics).for_each(|topic| assignment.withdraw(*topic));
        topics.iter().for_each(|topic| assignment.offer(*topic));
        self.topics = topics;
        let mut own = BTreeMap::new();
        for of_topic in listed.chunk_by(|left, right| left.key.topic == right.key.topic) {
            let is_own = assignment.assigned_here(&view, of_topic[0].key.topic);
            own.extend(of_topic.iter().filter(|listed| is_own(&listed.key)).map(|listed| (listed.key.hash, listed)));
        }
        let claimed: Vec<_> = own.values().filter(|listed| assignment.claim(&view, &listed.key)).collect();
        if assignment.own().version != version {
            node.announcement_changed.notify_one();
        }
        drop(assignment);
        let facts = self.feed.facts.lock();
        let is_probed = |hash: &u64| facts.declined.contains(hash) && listed.iter().any(|it| it.key.hash == *hash);
        let ending = self.reading.iter().filter(|(hash, _)| !own.contains_key(*hash) && !is_probed(hash));
        ending.for_each(|(_, stop)| stop.cancel());
        drop(facts);
        self.reading.retain(|_, stop| !stop.is_cancelled());
        claimed.into_iter().for_each(|listed| self.start(listed));
    }

    fn start(&mut self, Listed { partition, key, start }: &Listed) {
        let status = PartitionStatus { topic: partition.topic.clone(), index: partition.index, ..Default::default() };
        self.feed.facts.lock().partitions.insert(key.hash, status);
        let claim = Claim { feed: Arc::clone(self.feed), partition: key.hash };
        let reader = PartitionReader {
            feed: Arc::clone(self.feed),
            connection: Arc::clone(&self.connection),
            partition: partition.clone(),
            hash: key.hash,
            start: *start,
            stop: CancellationToken::new(),
            reset_at: Mutex::default(),
        };
        self.reading.insert(key.hash, reader.stop.clone());
        self.readers.spawn(async move {
            if reader.run().await == End::Unreadable {
                let _refusal = Refusal::instead_of(claim);
                reader.wait_until_readable().await;
            }
        });
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.feed.facts.lock().partitions.remove(&self.partition);
        self.feed.take_rewind(self.partition);
        self.feed.node.assignment.lock().release(self.partition);
        self.feed.node.announcement_changed.notify_one();
    }
}

impl Refusal {
    /// The claim ends last, so that this node does not take the partition again.
    fn instead_of(claim: Claim) -> Self {
        let refusal = Self { feed: Arc::clone(&claim.feed), partition: claim.partition };
        refusal.feed.facts.lock().declined.insert(refusal.partition);
        refusal.feed.node.assignment.lock().decline(refusal.partition);
        drop(claim);
        refusal
    }
}

impl Drop for Refusal {
    fn drop(&mut self) {
        self.feed.facts.lock().declined.remove(&self.partition);
        self.feed.node.assignment.lock().accept(self.partition);
        self.feed.node.announcement_changed.notify_one();
    }
}

/// Returns when the connection is of no use.
async fn list_repeatedly(
    feed: &Feed,
    connection: &dyn Connection,
    known: &mut KnownPartitions,
    lists: &watch::Sender<Vec<Listed>>,
) -> BrokerError {
    loop {
        let (listed, missing) = match list(feed, connection, known).await {
            Ok(found) => found,
            Err(error) => return error,
        };
        lists.send_replace(listed);
        missing.iter().for_each(|error| feed.report(error));
        feed.facts.lock().lacks_topic = missing.is_some();
        if !std::mem::replace(&mut feed.facts.lock().is_connected, true) {
            tracing::info!(feed = feed.config.name, "feed is connected to its broker");
        }
        tokio::time::sleep(LIST_INTERVAL_MIN).await;
        if missing.is_none() {
            let _ = tokio::time::timeout(LIST_INTERVAL - LIST_INTERVAL_MIN, feed.suspects_connection.notified()).await;
        }
    }
}

/// The partitions of all topics, and the error of a topic that cannot be read. Such a topic does not stop the others.
async fn list(
    feed: &Feed,
    connection: &dyn Connection,
    known: &mut KnownPartitions,
) -> Result<(Vec<Listed>, Option<BrokerError>), BrokerError> {
    let mut listed = Vec::new();
    let mut missing = None;
    for topic in &feed.config.topics {
        let partitions = match list_topic(feed, connection, topic, known).await {
            Ok(partitions) => partitions,
            Err(error) if error.kind == ErrorKind::Unavailable => return Err(error),
            Err(error) => {
                if error.kind == ErrorKind::NotFound {
                    known.entry(topic.clone()).or_default();
                }
                missing = Some(error);
                continue;
            }
        };
        let first = &known[topic];
        for partition in partitions {
            let key = PartitionKey::new(&feed.config.group, &partition);
            // All records of a partition that was created since then are new.
            let is_new = feed.config.start == Start::Newest && !first.contains(&key.hash);
            listed.push(Listed { partition, key, start: if is_new { Start::Oldest } else { feed.config.start } });
        }
    }
    match missing {
        Some(error) if listed.is_empty() => Err(error),
        missing => Ok((listed, missing)),
    }
}

/// The partitions of a topic, which is in `known` afterwards.
async fn list_topic(
    feed: &Feed,
    connection: &dyn Connection,
    topic: &str,
    known: &mut KnownPartitions,
) -> Result<Vec<Partition>, BrokerError> {
    let partitions = connection.partitions(topic).await?;
    if !known.contains_key(topic) {
        let original = original_partitions(feed, connection, &partitions).await?;
        known.insert(
            topic.to_owned(),
            original.iter().map(|it| PartitionKey::new(&feed.config.group, it).hash).collect(),
        );
    }
    Ok(partitions)
}

/// Leaves out the partitions that were added while no node of the group ran. A new group commits its last partition
/// first, so these are the ones after the last partition with a commit. A topic that was created again has only new
/// ones.
async fn original_partitions<'a>(
    feed: &Feed,
    connection: &dyn Connection,
    partitions: &'a [Partition],
) -> Result<&'a [Partition], BrokerError> {
    let group = &feed.config.group;
    if partitions.iter().any(|partition| feed.first_bookmark(partition).restarts) {
        return Ok(&[]);
    }
    let [_, .., last] = partitions else { return Ok(partitions) };
    if feed.config.start != Start::Newest || connection.committed(last, group).await?.is_some() {
        return Ok(partitions);
    }
    // Another node may be starting right now, and commits the last partition first. So that one is checked last.
    let mut count = 0;
    for (partition, number) in partitions.iter().zip(1..) {
        if connection.committed(partition, group).await?.is_some() {
            count = number;
        }
    }
    if count == 0 {
        commit_start(connection, last, group, Start::Newest).await?;
        return Ok(partitions);
    }
    // Committing in ascending order keeps other nodes from mistaking an added partition for an original one.
    for added in &partitions[count..] {
        commit_start(connection, added, group, Start::Oldest).await?;
    }
    Ok(&partitions[..count])
}

async fn commit_start(
    connection: &dyn Connection,
    partition: &Partition,
    group: &str,
    start: Start,
) -> Result<(), BrokerError> {
    // A partition without a leader must not stop the others. Its reader reports the error.
    if let Ok(open) = connection.open(partition, group, start).await
        && let Some(first) = open.first
        && connection.committed(partition, group).await?.is_none()
    {
        open.progress.commit(first).await?;
    }
    Ok(())
}
