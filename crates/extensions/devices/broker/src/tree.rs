//! Finds the subscribers of a topic.

use hashbrown::HashMap;

use crate::{Filter, filter::selects, has_too_many_levels};

/// Subscribers by their filters. The time to find those of a topic depends on its levels, not on the number of filters.
///
/// The subscribers of a filter are a list. The caller remembers the position of each, so that one of many is removed
/// without a search.
#[derive(Debug)]
pub struct FilterTree<T> {
    /// Filters without a wildcard.
    names: HashMap<Box<str>, Vec<T>>,
    /// Filters of the form `PREFIX/#`, by their prefix.
    beginnings: HashMap<Box<str>, Vec<T>>,
    /// Other filters with too many levels. They are compared one by one, so that the depth of the tree and of its
    /// recursions has a limit.
    deep: HashMap<Box<str>, Vec<T>>,
    /// All other filters.
    root: Node<T>,
    len: usize,
}

#[derive(Debug)]
struct Node<T> {
    levels: HashMap<Box<str>, Node<T>>,
    any_level: Option<Box<Node<T>>>,
    /// The subscribers whose filters end here.
    here: Vec<T>,
    /// The subscribers whose filters end with `#` after this level.
    below: Vec<T>,
}

impl<T> Default for Node<T> {
    fn default() -> Self {
        Self { levels: HashMap::new(), any_level: None, here: Vec::new(), below: Vec::new() }
    }
}

impl<T> Default for FilterTree<T> {
    fn default() -> Self {
        Self { names: HashMap::new(), beginnings: HashMap::new(), deep: HashMap::new(), root: Node::default(), len: 0 }
    }
}

/// Where the subscribers of a filter are.
enum Place<'f> {
    Name(&'f str),
    Beginning(&'f str),
    Deep(&'f str),
    Tree,
}

fn place(filter: &Filter) -> Place<'_> {
    let levels = filter.levels();
    if !levels.contains(['+', '#']) {
        return Place::Name(levels);
    }
    match levels.strip_suffix("/#") {
        Some(beginning) if !beginning.contains('+') => Place::Beginning(beginning),
        _ if has_too_many_levels(levels) => Place::Deep(levels),
        _ => Place::Tree,
    }
}

impl<T> FilterTree<T> {
    /// The number of subscribers.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no subscribers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Adds a subscriber of a filter. Returns its position.
    pub fn insert(&mut self, filter: &Filter, subscriber: T) -> usize {
        self.len += 1;
        let subscribers = match place(filter) {
            Place::Name(name) => self.names.entry(name.into()).or_default(),
            Place::Beginning(beginning) => self.beginnings.entry(beginning.into()).or_default(),
            Place::Deep(levels) => self.deep.entry(levels.into()).or_default(),
            Place::Tree => self.root.entry(filter.levels()),
        };
        if subscribers.is_empty() {
            // Most filters have one subscriber.
            subscribers.reserve_exact(1);
        }
        subscribers.push(subscriber);
        subscribers.len() - 1
    }

    /// The subscriber of a filter at a position.
    pub fn get_mut(&mut self, filter: &Filter, position: usize) -> Option<&mut T> {
        let subscribers = match place(filter) {
            Place::Name(name) => self.names.get_mut(name)?,
            Place::Beginning(beginning) => self.beginnings.get_mut(beginning)?,
            Place::Deep(levels) => self.deep.get_mut(levels)?,
            Place::Tree => self.root.find_mut(filter.levels())?,
        };
        subscribers.get_mut(position)
    }

    /// Removes the subscriber of a filter at a position. Returns the subscriber that has this position now.
    pub fn remove(&mut self, filter: &Filter, position: usize) -> Option<&mut T> {
        let Self { names, beginnings, deep, root, len } = self;
        let by_name = match place(filter) {
            Place::Name(name) => (names, name),
            Place::Beginning(beginning) => (beginnings, beginning),
            Place::Deep(levels) => (deep, levels),
            Place::Tree => {
                *len -= usize::from(root.remove(filter.levels().split('/'), position));
                return root.find_mut(filter.levels())?.get_mut(position);
            }
        };
        let (lists, name) = by_name;
        let subscribers = lists.get_mut(name)?;
        *len -= usize::from(remove_at(subscribers, position));
        if subscribers.is_empty() {
            lists.remove(name);
            if lists.len() < lists.capacity() / 8 {
                lists.shrink_to(2 * lists.len());
            }
            return None;
        }
        lists.get_mut(name)?.get_mut(position)
    }

    /// The filters without a wildcard, and their subscribers.
    pub fn names(&self) -> impl Iterator<Item = (&str, &[T])> {
        self.names.iter().map(|(name, subscribers)| (&**name, &subscribers[..]))
    }

    /// Calls `found` with the subscribers of each filter that selects the topic.
    pub fn find<'t>(&'t self, topic: &str, mut found: impl FnMut(&'t [T])) {
        if let Some(subscribers) = self.names.get(topic) {
            found(subscribers);
        }
        if !self.beginnings.is_empty() {
            let ends = topic.match_indices('/').map(|(end, _)| end).chain([topic.len()]);
            ends.filter_map(|end| self.beginnings.get(&topic[..end])).for_each(|subscribers| found(subscribers));
        }
        if !self.deep.is_empty() {
            let selecting = self.deep.iter().filter(|(levels, _)| selects(levels, topic));
            selecting.for_each(|(_, subscribers)| found(subscribers));
        }
        if !self.root.is_empty() {
            self.root.find(Some(topic), !topic.starts_with('$'), &mut found);
        }
    }
}

/// Removes a subscriber. The last one gets its position. Returns whether there was one.
fn remove_at<T>(subscribers: &mut Vec<T>, position: usize) -> bool {
    let is_there = position < subscribers.len();
    if is_there {
        subscribers.swap_remove(position);
        if subscribers.len() < subscribers.capacity() / 4 {
            subscribers.shrink_to(2 * subscribers.len());
        }
    }
    is_there
}

impl<T> Node<T> {
    fn is_empty(&self) -> bool {
        self.levels.is_empty() && self.any_level.is_none() && self.here.is_empty() && self.below.is_empty()
    }

    /// The subscribers of exactly this filter.
    fn entry(&mut self, levels: &str) -> &mut Vec<T> {
        let mut node = self;
        let mut levels = levels.split('/');
        loop {
            match levels.next() {
                None => return &mut node.here,
                Some("#") => return &mut node.below,
                Some("+") => node = node.any_level.get_or_insert_default(),
                Some(level) => node = node.levels.entry(level.into()).or_default(),
            }
        }
    }

    /// The same, if there are any.
    fn find_mut(&mut self, levels: &str) -> Option<&mut Vec<T>> {
        let mut node = self;
        let mut levels = levels.split('/');
        loop {
            match levels.next() {
                None => return Some(&mut node.here),
                Some("#") => return Some(&mut node.below),
                Some("+") => node = node.any_level.as_mut()?,
                Some(level) => node = node.levels.get_mut(level)?,
            }
        }
    }

    fn remove<'l>(&mut self, mut levels: impl Iterator<Item = &'l str>, position: usize) -> bool {
        match levels.next() {
            None => remove_at(&mut self.here, position),
            Some("#") => remove_at(&mut self.below, position),
            Some("+") => {
                let Some(node) = &mut self.any_level else { return false };
                let is_removed = node.remove(levels, position);
                if node.is_empty() {
                    self.any_level = None;
                }
                is_removed
            }
            Some(level) => {
                let Some(node) = self.levels.get_mut(level) else { return false };
                let is_removed = node.remove(levels, position);
                if node.is_empty() {
                    self.levels.remove(level);
                }
                is_removed
            }
        }
    }

    /// `topic` is the rest of the topic below this node. Wildcards at the beginning do not select topics that begin
    /// with `$`.
    fn find<'t>(&'t self, topic: Option<&str>, wildcards: bool, found: &mut dyn FnMut(&'t [T])) {
        if wildcards && !self.below.is_empty() {
            found(&self.below);
        }
        let Some(topic) = topic else {
            if !self.here.is_empty() {
                found(&self.here);
            }
            return;
        };
        let (level, rest) = topic.split_once('/').map_or((topic, None), |(level, rest)| (level, Some(rest)));
        if let Some(node) = self.levels.get(level) {
            node.find(rest, true, found);
        }
        if let Some(node) = self.any_level.as_ref().filter(|_| wildcards) {
            node.find(rest, true, found);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn level() -> impl Strategy<Value = &'static str> {
        prop::sample::select(vec!["a", "b", "", "$x"])
    }

    fn topic() -> impl Strategy<Value = String> {
        prop::collection::vec(level(), 1..5).prop_map(|levels| levels.join("/")).prop_filter("empty", |t| !t.is_empty())
    }

    fn filter() -> impl Strategy<Value = Filter> {
        let levels = prop::collection::vec(prop_oneof![3 => level(), 1 => Just("+")], 0..4);
        (levels, any::<bool>()).prop_filter_map("invalid", |(mut levels, open)| {
            levels.extend(open.then_some("#"));
            Filter::new(&levels.join("/")).ok()
        })
    }

    #[test]
    fn filters_of_any_depth_need_little_stack() {
        let use_filters = || {
            for levels in [crate::LEVELS_MAX, crate::LEVELS_MAX + 1, 32_000] {
                let filter = Filter::new(&format!("a{}", "/+".repeat(levels - 1))).unwrap();
                let topic = format!("a{}", "/b".repeat(levels - 1));
                let mut tree = FilterTree::default();
                tree.insert(&filter, 1);
                let mut found = Vec::new();
                tree.find(&topic, |subscribers| found.extend_from_slice(subscribers));
                tree.find(&format!("{topic}/c"), |subscribers| found.extend_from_slice(subscribers));
                assert_eq!(found, [1], "{levels}");
                tree.remove(&filter, 0);
                assert!(tree.is_empty() && tree.deep.is_empty() && tree.root.is_empty());
                // The tree is dropped with this filter.
                tree.insert(&filter, 2);
            }
        };
        std::thread::Builder::new().stack_size(256 * 1024).spawn(use_filters).unwrap().join().unwrap();
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 500, failure_persistence: None, ..ProptestConfig::default() })]

        /// The tree finds the same filters as a comparison with each of them, also after some were removed.
        #[test]
        fn tree_finds_the_filters_that_match(filters in prop::collection::vec(filter(), 0..12), topic in topic(), keep in 0_usize..12) {
            let mut tree = FilterTree::default();
            let mut positions: Vec<_> =
                filters.iter().enumerate().map(|(number, filter)| tree.insert(filter, number)).collect();
            for (number, filter) in filters.iter().enumerate().skip(keep) {
                prop_assert_eq!(tree.get_mut(filter, positions[number]).copied(), Some(number));
                if let Some(moved) = tree.remove(filter, positions[number]) {
                    positions[*moved] = positions[number];
                }
            }
            let mut found = Vec::new();
            tree.find(&topic, |subscribers| found.extend_from_slice(subscribers));
            found.sort_unstable();
            let matches = filters.iter().enumerate().take(keep).filter(|(_, filter)| filter.matches(&topic));
            prop_assert_eq!(found, matches.map(|(number, _)| number).collect::<Vec<_>>());
            prop_assert_eq!(tree.len(), keep.min(filters.len()));
            if keep == 0 {
                prop_assert!(tree.root.is_empty() && tree.names.is_empty() && tree.beginnings.is_empty());
            }
        }
    }
}
