//! The event ids of a stream with several topics.
//!
//! A client returns only the last id. So this id has the positions of all topics whose missed messages a new snapshot
//! would lack, such as trades: `FINGERPRINT,EPOCH/SEQ,EPOCH/SEQ`. The events of other topics have no id.

use std::{hash::Hasher as _, io::Write as _};

use fnv::FnvHasher;
use tickwire_market::Since;
use tickwire_pubsub::Topic;
use tickwire_topics::reading::{ReadPermit, Updates};

/// The most topics whose positions an id holds. Each takes about 20 bytes in every event, and proxies limit the size of
/// the header in which the id returns.
pub(super) const TOPICS_MAX: usize = 100;

const ID: &[u8] = b"id: ";

#[derive(Debug)]
pub(super) struct Positions {
    /// A hash of the topics' names, because the positions of another list would resume the wrong topics.
    fingerprint: String,
    /// Sorted by topic.
    topics: Vec<(Topic, Option<Since>)>,
}

/// Whether a returning client needs the position of a topic.
pub(super) fn needs_position(permit: &ReadPermit) -> bool {
    permit.topic_type().updates() == Updates::Log
}

/// Reads `EPOCH/SEQ`.
pub(super) fn read_position(id: &str) -> Option<Since> {
    let (epoch, seq) = id.rsplit_once('/')?;
    Since::new(epoch, seq.parse().ok()?).ok()
}

impl Positions {
    /// An unknown id is ignored, because a browser never reconnects after a refusal.
    pub(super) fn new(mut names: Vec<Topic>, last_id: &str) -> Self {
        names.sort_unstable();
        let mut hasher = FnvHasher::default();
        names.iter().for_each(|name| hasher.write(name.as_bytes()));
        let fingerprint = format!("{:x}", hasher.finish() >> 32);
        let mut known = last_id.split(',');
        let is_same_list = known.next() == Some(&fingerprint);
        let with_position = |name| (name, known.next().filter(|_| is_same_list).and_then(read_position));
        Self { topics: names.into_iter().map(with_position).collect(), fingerprint }
    }

    pub(super) fn of(&self, topic: &Topic) -> Option<Since> {
        self.topics[self.index_of(topic)?].1.clone()
    }

    fn index_of(&self, topic: &Topic) -> Option<usize> {
        self.topics.binary_search_by(|(known, _)| known.cmp(topic)).ok()
    }

    /// Writes an event with the id of the whole stream. The event has its own id in its second line, or none.
    pub(super) fn write(&mut self, out: &mut Vec<u8>, topic: &Topic, event: &[u8]) {
        let mut lines = event.split_inclusive(|byte| *byte == b'\n');
        let name = lines.next().unwrap_or_default();
        let Some(id) = lines.next().filter(|line| line.starts_with(ID)) else { return out.extend_from_slice(event) };
        out.extend_from_slice(name);
        if let Some(index) = self.index_of(topic) {
            self.topics[index].1 = str::from_utf8(id[ID.len()..].trim_ascii()).ok().and_then(read_position);
            self.write_id(out);
        }
        out.extend_from_slice(&event[name.len() + id.len()..]);
    }

    fn write_id(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(ID);
        out.extend_from_slice(self.fingerprint.as_bytes());
        for (_, position) in &self.topics {
            out.push(b',');
            if let Some(position) = position {
                // Writing to memory cannot fail.
                let _ = write!(out, "{}/{}", position.epoch(), position.seq());
            }
        }
        out.push(b'\n');
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(name: &str) -> Topic {
        Topic::new(name).unwrap()
    }

    #[test]
    fn last_id_resumes_all_topics_of_the_same_list() {
        let mut positions = Positions::new(vec![topic("trades:B"), topic("trades:A")], "");
        let mut out = Vec::new();
        for (name, seq) in [("trades:B", 7), ("trades:A", 3), ("ticker:A", 9)] {
            positions.write(&mut out, &topic(name), format!("event: x\nid: e/{seq}\ndata: 1\n\n").as_bytes());
        }
        let out = String::from_utf8(out).unwrap();
        assert!(out.ends_with(",e/3,e/7\ndata: 1\n\nevent: x\ndata: 1\n\n"), "{out}");
        let id = out.lines().rev().find_map(|line| line.strip_prefix("id: ")).unwrap();
        let resumed = |other| Positions::new(vec![topic(other), topic("trades:B")], id).of(&topic("trades:B"));
        assert_eq!(resumed("trades:A"), Since::new("e", 7).ok());
        assert_eq!(resumed("trades:C"), None);
    }
}
