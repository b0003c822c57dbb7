//! Keeps the retained messages of all nodes equal. Every node gets each of them, and nodes read those of each other
//! when they are linked.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use tickwire_faults::mutated;
use tickwire_pubsub::NodeId;

use super::Refusal;
use crate::{
    Broker, BrokerMutation, Message, Qos,
    cluster::{Answer, Cluster, Request},
    message::{arrived, leaving},
    wait::Pending,
};

/// How many retained messages another node reads at once.
const PAGE: usize = 500;

/// How long a node remembers each removal of a retained message, within the limit of retained messages.
const REMOVED_KEPT_US: i64 = 24 * 3_600 * 1_000_000;

/// How many older removals are remembered. Once a removal is forgotten, an outdated data directory or an edge node's
/// queue can bring its message back.
const OLD_REMOVALS_MAX: usize = 100_000;

/// How long a message may be on its way from a node that is lost.
const RECENT_MS: u64 = 15_000;
/// The memory of the recent topics. Beyond it, the oldest are forgotten.
const RECENT_BYTES_MAX: usize = 1 << 20;
/// How many recent messages are sent in one request.
const RECENT_AT_ONCE: usize = 16;

/// The topics of the last retained messages from other nodes. A node that is lost may have sent them to only some of
/// the others.
#[derive(Debug, Default)]
pub(crate) struct RecentlyRetained(Mutex<RecentTopics>);

#[derive(Debug, Default)]
struct RecentTopics {
    topics: VecDeque<RecentTopic>,
    bytes: usize,
}

#[derive(Debug)]
struct RecentTopic {
    from: NodeId,
    topic: Arc<str>,
    at: u64,
}

impl RecentTopic {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.topic.len()
    }
}

impl RecentlyRetained {
    pub(super) fn add(&self, from: &NodeId, topic: &Arc<str>, now: u64) {
        let mut recent = self.0.lock();
        let new = RecentTopic { from: from.clone(), topic: Arc::clone(topic), at: now };
        recent.bytes += new.bytes();
        recent.topics.push_back(new);
        while let Some(oldest) = recent.topics.front()
            && (recent.bytes > RECENT_BYTES_MAX || oldest.at + RECENT_MS < now)
        {
            recent.bytes -= oldest.bytes();
            recent.topics.pop_front();
        }
    }

    fn topics_from(&self, node: &NodeId) -> Vec<Arc<str>> {
        let recent = self.0.lock();
        let from_node = recent.topics.iter().filter(|recent| recent.from == *node);
        let mut topics: Vec<_> = from_node.map(|recent| Arc::clone(&recent.topic)).collect();
        topics.sort_unstable();
        topics.dedup();
        topics
    }
}

impl Broker {
    /// The retained message of a topic.
    #[must_use]
    pub fn retained_on(&self, topic: &str) -> Option<Arc<Message>> {
        self.retained.read().get(topic).cloned()
    }

    /// The retained messages whose topics begin with a text.
    #[must_use]
    pub fn retained_below(&self, prefix: &str) -> Vec<Arc<Message>> {
        self.retained.read().below(prefix).cloned().collect()
    }

    /// Keeps a message that is published now. `is_origin` means that it comes from a client of this node.
    pub(super) fn retain(&self, message: &Arc<Message>, is_origin: bool, pending: &mut Pending) -> Result<(), Refusal> {
        let mut retained = self.retained.write();
        let is_full = retained.len() >= self.limits.retained || retained.bytes() >= self.limits.retained_bytes;
        if is_full && !message.is_empty() && retained.get(&message.topic).is_none() {
            return Err(Refusal::NoRoom);
        }
        retained.merge(Arc::clone(message));
        // An older message must not replace a newer one that waits to be saved.
        let is_newest = retained.changed_at(&message.topic) == Some(message.published_us);
        if is_newest && (is_origin || !self.has_shared_store()) {
            self.save_retained(message, pending);
        }
        if retained.removed_len() > self.limits.retained {
            self.forget_removals(retained.forget_older_removals());
        }
        Ok(())
    }

    /// Adds retained messages that another node has.
    pub(crate) fn add_retained(&self, messages: Vec<Arc<Message>>) {
        let now = self.now();
        for message in messages {
            let message = arrived(message, now);
            let mut retained = self.retained.write();
            if retained.merge(Arc::clone(&message)) && !self.has_shared_store() {
                self.save_retained(&message, &mut Pending::default());
            }
        }
    }

    /// The next retained messages for another node.
    pub(crate) fn retained_page(&self, after: &str) -> Vec<Arc<Message>> {
        let now = self.now();
        let page = self.retained.read().page(after, PAGE);
        page.into_iter().map(|message| leaving(message, now)).collect()
    }

    /// Whether the node may lack retained messages, because it still reads them from a node that was just linked.
    #[must_use]
    pub fn is_reading_retained(&self) -> bool {
        Arc::strong_count(&self.retained_readers) > 1
    }

    /// Reads the retained messages of a node.
    pub(crate) async fn read_retained(&self, node: &NodeId) {
        let _reading = Arc::clone(&self.retained_readers);
        let mut after = String::new();
        loop {
            let Ok(Answer::Retained(messages)) = self.ask_patiently(node, &Request::Retained { after }).await else {
                return;
            };
            let Some(last) = messages.last() else { return };
            after = last.topic.to_string();
            self.add_retained(messages);
        }
    }

    /// Sends the last retained messages of a lost node to the others.
    pub(crate) async fn spread_retained_of(&self, cluster: &Cluster, lost: &NodeId) {
        for topics in cluster.recently_retained.topics_from(lost).chunks(RECENT_AT_ONCE) {
            let now = self.now();
            let messages = topics.iter().filter_map(|topic| self.retained_or_removal(topic));
            let request = Request::Retain(messages.map(|message| leaving(message, now)).collect());
            for node in &cluster.directory.nodes() {
                // A node that cannot be reached reads all messages when it is linked again.
                let _ = self.ask_patiently(node, &request).await;
            }
        }
    }

    fn retained_or_removal(&self, topic: &Arc<str>) -> Option<Arc<Message>> {
        let retained = self.retained.read();
        retained.get(topic).cloned().or_else(|| Some(removal(Arc::clone(topic), retained.changed_at(topic)?)))
    }

    /// Removes messages that have expired, and limits the old removals.
    pub(crate) fn tidy_retained(&self) {
        let mut retained = self.retained.write();
        let mut expired = retained.remove_expired(self.now());
        if self.has_data_directory() && !mutated(BrokerMutation::ExpiryForgotten) {
            // An outdated data directory may have the topic's previous message, so the expiry is remembered as a
            // removal. The server's own `$` topics need none, because all their messages expire.
            for (topic, published_us) in expired.extract_if(.., |(topic, _)| !topic.starts_with('$')) {
                let removal = removal(topic, published_us);
                self.save_retained(&removal, &mut Pending::default());
                retained.merge(removal);
            }
        }
        self.forget_retained(expired);
        let count_max = if mutated(BrokerMutation::RemovalForgotten) { 0 } else { OLD_REMOVALS_MAX };
        self.forget_removals(retained.limit_removals(self.host.unix_us() - REMOVED_KEPT_US, count_max));
    }

    /// Whether each node of a cluster saves its own copy of the retained messages.
    fn has_data_directory(&self) -> bool {
        self.cluster.is_some() && self.saver.is_some() && !self.has_shared_store()
    }

    fn forget_removals(&self, removals: Vec<(Arc<str>, i64)>) {
        if let Some(until_us) = removals.iter().map(|(_, at)| *at).max().filter(|_| self.has_data_directory()) {
            tracing::warn!(
                until_us,
                "removals of retained messages are no longer tracked; an older data directory would restore the messages"
            );
        }
        self.forget_retained(removals);
    }
}

fn removal(topic: Arc<str>, removed_us: i64) -> Arc<Message> {
    Arc::new(Message::new(topic, Bytes::new(), Bytes::new(), Qos::AtMostOnce, true).published_at(removed_us))
}
