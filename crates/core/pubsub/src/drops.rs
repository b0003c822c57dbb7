//! The lossless messages that this node could not pass to other nodes. Pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::{NodeId, Topic};

/// The most topics that are listed for one node. With [`Topic::MAX_BYTES`], the list has at most 1 MiB.
const TOPICS_MAX: usize = 1_024;

/// The topics of which a node has missed lossless messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DroppedTopics {
    /// Only these.
    Listed(BTreeSet<Topic>),
    /// Any topic: there are too many for a list, or they are unknown.
    Any,
}

impl DroppedTopics {
    /// Whether messages of this topic may be missing.
    #[must_use]
    pub fn contains(&self, topic: &Topic) -> bool {
        match self {
            Self::Listed(topics) => topics.contains(topic),
            Self::Any => true,
        }
    }
}

/// The dropped topics of each node.
#[derive(Debug, Default)]
pub struct Drops(BTreeMap<NodeId, DroppedTopics>);

impl Drops {
    /// Notes that a node has missed a message.
    pub fn add(&mut self, node: &NodeId, topic: &Topic) {
        let dropped = self.0.entry(node.clone()).or_insert_with(|| DroppedTopics::Listed(BTreeSet::new()));
        if let DroppedTopics::Listed(topics) = dropped
            && topics.insert(topic.clone())
            && topics.len() > TOPICS_MAX
        {
            *dropped = DroppedTopics::Any;
        }
    }

    /// Notes that a node has missed messages of several topics.
    pub fn add_all(&mut self, node: &NodeId, topics: &DroppedTopics) {
        match topics {
            DroppedTopics::Listed(topics) => topics.iter().for_each(|topic| self.add(node, topic)),
            DroppedTopics::Any => drop(self.0.insert(node.clone(), DroppedTopics::Any)),
        }
    }

    /// Forgets a node.
    pub fn remove(&mut self, node: &NodeId) {
        self.0.remove(node);
    }

    /// Whether no node has missed anything.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns all entries, and forgets them.
    pub fn take(&mut self) -> BTreeMap<NodeId, DroppedTopics> {
        std::mem::take(&mut self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_list_of_topics_becomes_any_topic() {
        let topic = |number: usize| Topic::new(&number.to_string()).unwrap();
        let node = NodeId::new("a", 1);
        let mut drops = Drops::default();
        for (count, has_others) in [(TOPICS_MAX, false), (TOPICS_MAX + 1, true)] {
            (0..count).chain(0..count).for_each(|number| drops.add(&node, &topic(number)));
            let dropped = &drops.take()[&node];
            assert!(dropped.contains(&topic(0)));
            assert_eq!(dropped.contains(&topic(usize::MAX)), has_others);
            assert!(drops.is_empty());
        }
    }
}
