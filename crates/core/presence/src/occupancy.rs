//! Detects when topics become occupied and vacated. Pure.

use std::{collections::VecDeque, time::Duration};

use hashbrown::HashMap;
use tickwire_pubsub::Topic;
use tokio::time::Instant;

/// Topics that became empty recently. They count as vacated if nobody joins again in time.
#[derive(Debug)]
pub(crate) struct Occupancy {
    /// How long a topic must be empty to count as vacated. Clients leave and join again when a page reloads or a connection breaks.
    vacated_after: Duration,
    emptied: HashMap<Topic, Instant>,
    /// Sorted by time. An entry only counts if `emptied` has the same time for the topic.
    due: VecDeque<(Instant, Topic)>,
}

impl Occupancy {
    pub(crate) fn new(vacated_after: Duration) -> Self {
        Self { vacated_after, emptied: HashMap::new(), due: VecDeque::new() }
    }

    /// A client joined an empty topic. Returns whether the topic is newly occupied.
    pub(crate) fn joined(&mut self, topic: &Topic) -> bool {
        self.emptied.remove(topic).is_none()
    }

    /// The last client left a topic.
    pub(crate) fn emptied(&mut self, topic: &Topic, now: Instant) {
        let due = now + self.vacated_after;
        self.emptied.insert(topic.clone(), due);
        self.due.push_back((due, topic.clone()));
    }

    /// Whether a topic is empty, but does not count as vacated yet.
    pub(crate) fn was_recently_occupied(&self, topic: &Topic) -> bool {
        self.emptied.contains_key(topic)
    }

    /// The next topic that has been empty for long enough.
    pub(crate) fn vacated(&mut self, now: Instant) -> Option<Topic> {
        while let Some((due, topic)) = self.due.pop_front_if(|(due, _)| *due <= now) {
            if self.emptied.get(&topic) == Some(&due) {
                self.emptied.remove(&topic);
                return Some(topic);
            }
        }
        None
    }
}

/// The prefix of the topics that receive `occupied` and `vacated` events.
pub const PREFIX: &str = "occupancy:";

/// The topics that receive the occupancy events of a topic: `occupancy:` followed by the topic, or by a prefix of it that ends with a colon and `*`.
/// For `room:desk:1` these are `occupancy:room:desk:1`, `occupancy:*`, `occupancy:room:*` and `occupancy:room:desk:*`.
pub(crate) fn topics_for(topic: &str) -> impl Iterator<Item = Topic> {
    /// Clients choose topic names. Without a limit, a name with many colons would make each event expensive.
    const COLONS_MAX: usize = 4;
    let starts = topic.match_indices(':').take(COLONS_MAX).map(|(colon, _)| &topic[..=colon]);
    let patterns = [""].into_iter().chain(starts).map(|start| format!("{PREFIX}{start}*"));
    [format!("{PREFIX}{topic}")].into_iter().chain(patterns).filter_map(|name| Topic::new(&name).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(name: &str) -> Topic {
        Topic::new(name).unwrap()
    }

    #[test]
    fn quick_rejoin_does_not_vacate_topic() {
        let (start, room) = (Instant::now(), topic("room:1"));
        let after = |seconds| start + Duration::from_secs(seconds);
        let mut occupancy = Occupancy::new(Duration::from_secs(3));
        assert!(occupancy.joined(&room));
        occupancy.emptied(&room, after(0));
        assert!(!occupancy.joined(&room));
        occupancy.emptied(&room, after(2));
        assert_eq!(occupancy.vacated(after(4)), None);
        assert_eq!(occupancy.vacated(after(5)), Some(room.clone()));
        assert_eq!(occupancy.vacated(after(9)), None);
        assert!(occupancy.joined(&room));
    }

    #[test]
    fn occupancy_events_go_to_the_topic_and_its_prefix_patterns() {
        let topics: Vec<_> = topics_for("room:desk:1").map(|topic| topic.to_string()).collect();
        assert_eq!(topics, ["occupancy:room:desk:1", "occupancy:*", "occupancy:room:*", "occupancy:room:desk:*"]);
        assert_eq!(topics_for("lobby").count(), 2);
    }
}
