//! The newest retained message of each topic.

use std::{collections::BTreeMap, ops::Bound, sync::Arc};

use bytes::Bytes;
use tickwire_faults::mutated;

use crate::{BrokerMutation, Filter, Message, Qos};

/// How many topics are compared with a filter in one go.
const TOPICS_PER_SEARCH: usize = 1_000;

/// A page ends with the message that exceeds this many bytes.
const PAGE_BYTES: usize = 1024 * 1024;

/// The retained messages, sorted by topic.
#[derive(Debug, Default)]
pub(crate) struct Retained {
    messages: BTreeMap<Arc<str>, Arc<Message>>,
    /// The topics whose message was removed, and when, in microseconds. They keep another node's copy from bringing it
    /// back.
    removed: BTreeMap<Arc<str>, i64>,
    bytes: usize,
}

/// The result of a search.
#[derive(Debug)]
pub(crate) enum Found {
    /// The next message.
    Message(Arc<Message>),
    /// None so far. Continue after this topic.
    NotYet(Arc<str>),
    /// There are no more.
    End,
}

impl Retained {
    /// The number of messages.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.messages.len()
    }

    /// The memory of all messages.
    #[must_use]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The message of a topic.
    #[must_use]
    pub(crate) fn get(&self, topic: &str) -> Option<&Arc<Message>> {
        self.messages.get(topic)
    }

    /// The messages whose topics begin with a text.
    pub(crate) fn below<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a Arc<Message>> {
        let later = self.messages.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        later.take_while(move |(topic, _)| topic.starts_with(prefix)).map(|(_, message)| message)
    }

    /// When the newest message of a topic was published or removed. `None` if the topic is unknown.
    #[must_use]
    pub(crate) fn changed_at(&self, topic: &str) -> Option<i64> {
        let known = self.messages.get(topic).map(|known| known.published_us);
        known.or_else(|| self.removed.get(topic).copied())
    }

    /// How many topics are remembered whose message was removed.
    #[must_use]
    pub(crate) fn removed_len(&self) -> usize {
        self.removed.len()
    }

    /// Replaces the message of its topic, unless that is newer. An empty message only removes the one before. Returns
    /// whether the message is new.
    ///
    /// Of two messages of the same microsecond, the payload decides, so that all nodes keep the same one.
    pub(crate) fn merge(&mut self, message: Arc<Message>) -> bool {
        let payload = self.messages.get(&*message.topic).map_or(&[][..], |known| &known.payload);
        let known = self.changed_at(&message.topic).map(|at| (at, payload));
        let new = Some((message.published_us, &message.payload[..]));
        if known > new && !mutated(BrokerMutation::RetainedByArrival) {
            return false;
        }
        let is_new = known != new;
        self.replace(message);
        is_new
    }

    fn replace(&mut self, message: Arc<Message>) {
        if message.is_empty() {
            self.removed.insert(Arc::clone(&message.topic), message.published_us);
        } else {
            self.removed.remove(&*message.topic);
        }
        if let Some(before) = self.messages.remove(&*message.topic) {
            self.bytes -= before.len();
        }
        if !message.is_empty() {
            self.bytes += message.len();
            self.messages.insert(Arc::clone(&message.topic), message);
        }
    }

    /// The next message that a filter selects, after a topic.
    #[must_use]
    pub(crate) fn next(&self, filter: &Filter, after: Option<&str>) -> Found {
        let prefix = filter.prefix();
        if !filter.has_wildcard() {
            let message = self.messages.get(prefix).filter(|_| after.is_none());
            return message.map_or(Found::End, |message| Found::Message(Arc::clone(message)));
        }
        let start = after.map_or(Bound::Included(prefix), Bound::Excluded);
        let mut looked_at = 0;
        for (topic, message) in self.messages.range::<str, _>((start, Bound::Unbounded)) {
            if !topic.starts_with(prefix) {
                return Found::End;
            }
            if filter.matches(topic) {
                return Found::Message(Arc::clone(message));
            }
            looked_at += 1;
            if looked_at == TOPICS_PER_SEARCH {
                return Found::NotYet(Arc::clone(topic));
            }
        }
        Found::End
    }

    /// The messages after a topic, sorted by topic, with empty ones for those that were removed.
    pub(crate) fn page(&self, after: &str, count: usize) -> Vec<Arc<Message>> {
        let start = (Bound::Excluded(after), Bound::Unbounded);
        let kept = self.messages.range::<str, _>(start).map(|(_, message)| Arc::clone(message)).take(count);
        let removed = self.removed.range::<str, _>(start).take(count).map(|(topic, at)| {
            let empty = Message::new(Arc::clone(topic), Bytes::new(), Bytes::new(), Qos::AtMostOnce, true);
            Arc::new(empty.published_at(*at))
        });
        let mut page: Vec<_> = kept.chain(removed).collect();
        page.sort_by(|left, right| left.topic.cmp(&right.topic));
        let mut bytes = 0;
        let fitting = page.iter().take_while(|message| {
            let fits = bytes < PAGE_BYTES;
            bytes += message.len();
            fits
        });
        let fitting = fitting.count();
        page.truncate(count.min(fitting));
        page
    }

    /// Forgets which messages were removed before a time in microseconds. All nodes know it by then. Returns their
    /// topics, and when they were removed.
    pub(crate) fn forget_removed(&mut self, before: i64) -> Vec<(Arc<str>, i64)> {
        self.removed.extract_if(.., |_, at| *at < before).collect()
    }

    /// Forgets the older half of the removals. Returns their topics, and when they were removed.
    pub(crate) fn forget_older_removals(&mut self) -> Vec<(Arc<str>, i64)> {
        self.limit_removals(i64::MAX, 0)
    }

    /// If more than `count_max` removals are from before a time, forgets the older half of them. Returns their topics
    /// and times.
    pub(crate) fn limit_removals(&mut self, before: i64, count_max: usize) -> Vec<(Arc<str>, i64)> {
        let old = || self.removed.values().copied().filter(|at| *at < before);
        if self.removed.len() <= count_max || old().count() <= count_max {
            return Vec::new();
        }
        let mut times: Vec<_> = old().collect();
        let middle = times.len() / 2;
        let (_, median, _) = times.select_nth_unstable(middle);
        self.forget_removed(*median + 1)
    }

    /// Removes the messages that have expired. Returns their topics, and when they were published.
    pub(crate) fn remove_expired(&mut self, now: u64) -> Vec<(Arc<str>, i64)> {
        let expired = self.messages.extract_if(.., |_, message| message.is_expired(now));
        let expired: Vec<_> = expired.collect();
        self.bytes -= expired.iter().map(|(_, message)| message.len()).sum::<usize>();
        expired.into_iter().map(|(topic, message)| (topic, message.published_us)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(topic: &str, payload: &'static str) -> Arc<Message> {
        Arc::new(Message::new(
            topic.into(),
            Bytes::from_static(payload.as_bytes()),
            Bytes::new(),
            Qos::AtMostOnce,
            true,
        ))
    }

    fn selected(retained: &Retained, filter: &str) -> Vec<String> {
        let filter = Filter::new(filter).unwrap();
        let (mut topics, mut after) = (Vec::new(), None::<Arc<str>>);
        loop {
            after = match retained.next(&filter, after.as_deref()) {
                Found::Message(message) => {
                    topics.push(message.topic.to_string());
                    Some(Arc::clone(&message.topic))
                }
                Found::NotYet(topic) => Some(topic),
                Found::End => return topics,
            };
        }
    }

    #[test]
    fn messages_are_selected_by_filter_and_removed_by_an_empty_one() {
        let mut retained = Retained::default();
        for topic in ["a", "a/b", "a/c/d", "ab/c", "b", "$x/a"] {
            retained.merge(message(topic, "1"));
        }
        assert_eq!(selected(&retained, "a/#"), ["a", "a/b", "a/c/d"]);
        assert_eq!(selected(&retained, "+/c"), ["ab/c"]);
        assert_eq!(selected(&retained, "#"), ["a", "a/b", "a/c/d", "ab/c", "b"]);
        assert_eq!(selected(&retained, "b"), ["b"]);
        retained.merge(message("a/b", "2"));
        assert_eq!(&retained.get("a/b").unwrap().payload[..], b"2");
        for topic in ["a", "a/b", "a/c/d", "ab/c", "b", "$x/a", "unknown"] {
            retained.merge(Arc::new(message(topic, "").copy().published_at(1)));
        }
        assert_eq!((retained.len(), retained.bytes()), (0, 0));
    }

    /// Nodes exchange their messages after a partition, in any order.
    #[test]
    fn newest_message_remains_even_if_it_is_a_removal() {
        let at = |payload: &'static [u8], us| {
            Arc::new(
                Message::new("a".into(), Bytes::from_static(payload), Bytes::new(), Qos::AtMostOnce, true)
                    .published_at(us),
            )
        };
        let (old, new, removal) = (at(b"old", 1), at(b"new", 3), at(b"", 2));
        for order in [[&old, &new, &removal], [&removal, &old, &new], [&new, &removal, &old]] {
            let mut retained = Retained::default();
            for message in order {
                retained.merge(Arc::clone(message));
            }
            assert_eq!(&retained.get("a").unwrap().payload[..], b"new");
        }
        let mut retained = Retained::default();
        for message in [&removal, &old] {
            retained.merge(Arc::clone(message));
        }
        assert_eq!(retained.len(), 0);
        assert_eq!(retained.page("", 9).iter().map(|message| message.published_us).collect::<Vec<_>>(), [2]);
        retained.forget_removed(3);
        assert!(retained.page("", 9).is_empty());
    }

    #[test]
    fn messages_of_the_same_microsecond_have_one_order() {
        for payloads in [["a", "b", ""], ["", "b", "a"]] {
            let mut retained = Retained::default();
            for payload in payloads {
                retained.merge(message("t", payload));
            }
            assert_eq!(&retained.get("t").unwrap().payload[..], b"b");
        }
    }

    #[test]
    fn long_searches_continue_where_they_stopped() {
        let mut retained = Retained::default();
        for number in 0..5_000 {
            retained.merge(message(&format!("a/{number}/{}", if number % 2_500 == 1 { "x" } else { "y" }), "1"));
        }
        assert_eq!(selected(&retained, "a/+/x"), ["a/1/x", "a/2501/x"]);
    }
}
