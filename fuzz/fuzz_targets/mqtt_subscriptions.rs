//! Sequences of subscriptions, of their ends and of messages: the tree of filters always finds the same subscribers as a comparison with each filter,
//! also for filters with thousands of levels, and it forgets subscribers that have left.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tickwire_broker::{Filter, FilterTree, LEVELS_MAX, is_valid_topic};

fuzz_target!(|data: &[u8]| {
    let mut subscriptions = Subscriptions::default();
    // A line is a step: `s` subscribes, `u` ends a subscription, and anything else publishes. Its second byte chooses a length, and the rest is a name.
    for line in data.split(|byte| *byte == b'\n') {
        let [step, choice, name @ ..] = line else { continue };
        let Ok(name) = std::str::from_utf8(name) else { continue };
        match step {
            b's' => subscriptions.add(&lengthened(name, *choice, "+/")),
            b'u' => subscriptions.remove(usize::from(*choice)),
            _ => subscriptions.check(&lengthened(name, *choice, "x/")),
        }
    }
    // Otherwise the tree is dropped with its filters.
    if data.len().is_multiple_of(2) {
        (0..subscriptions.list.len()).for_each(|choice| subscriptions.remove(choice));
        assert!(subscriptions.tree.is_empty() && subscriptions.tree.names().next().is_none());
    }
});

/// Puts levels in front of a name, because inputs are too short for deep ones.
fn lengthened(name: &str, choice: u8, level: &str) -> String {
    let count = match choice {
        b'L' => LEVELS_MAX - 2,
        b'M' => LEVELS_MAX,
        b'X' => 8_000,
        _ => 0,
    };
    level.repeat(count) + name
}

/// The tree, and a plain list with the same content.
#[derive(Default)]
struct Subscriptions {
    tree: FilterTree<usize>,
    list: Vec<Subscription>,
    next_id: usize,
}

struct Subscription {
    id: usize,
    filter: Filter,
    position: usize,
}

impl Subscriptions {
    fn add(&mut self, text: &str) {
        let Ok(filter) = Filter::new(text) else { return };
        let position = self.tree.insert(&filter, self.next_id);
        self.list.push(Subscription { id: self.next_id, filter, position });
        self.next_id += 1;
        assert_eq!(self.tree.len(), self.list.len());
    }

    fn remove(&mut self, choice: usize) {
        let Some(index) = choice.checked_rem(self.list.len()) else { return };
        let Subscription { id, filter, position } = self.list.remove(index);
        assert_eq!(self.tree.get_mut(&filter, position).copied(), Some(id), "{filter}");
        if let Some(moved) = self.tree.remove(&filter, position) {
            let moved = self.list.iter_mut().find(|other| other.id == *moved);
            moved.expect("only subscribers that have not left can move").position = position;
        }
        assert_eq!(self.tree.len(), self.list.len());
    }

    fn check(&self, topic: &str) {
        if !is_valid_topic(topic) {
            return;
        }
        let mut found = Vec::new();
        self.tree.find(topic, |ids| found.extend_from_slice(ids));
        found.sort_unstable();
        let selecting = self.list.iter().filter(|subscription| subscription.filter.matches(topic));
        assert_eq!(found, selecting.map(|subscription| subscription.id).collect::<Vec<_>>(), "{topic:?}");
    }
}
