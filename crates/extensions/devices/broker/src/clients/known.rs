//! The ids of a session's recent messages, for dropping duplicates. A message can arrive twice while its session or its
//! publisher moves to another node, and after faults.

use crate::MessageId;

/// The most ids in a generation. It covers a full queue of the default size.
const GENERATION_MAX: usize = 8_192;
/// The lower limit that applies while the node is short of memory for ids.
const SHORT_GENERATION_MAX: usize = 64;

/// Two generations of ids. When a new generation begins, the older one is forgotten.
#[derive(Debug, Default)]
pub(crate) struct KnownIds(Option<Box<Generations>>);

/// Both lists are sorted. Most ids are added at the end, because they begin with their time.
#[derive(Debug, Default)]
struct Generations {
    young: Vec<MessageId>,
    old: Vec<MessageId>,
}

impl KnownIds {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |ids| (ids.young.capacity() + ids.old.capacity()) * size_of::<MessageId>())
    }

    pub(crate) fn contains(&self, id: &MessageId) -> bool {
        self.0.as_ref().is_some_and(|ids| ids.young.binary_search(id).is_ok() || ids.old.binary_search(id).is_ok())
    }

    /// Adds an id to the young generation.
    pub(crate) fn insert(&mut self, id: MessageId, is_memory_short: bool) {
        let ids = self.0.get_or_insert_default();
        if ids.young.len() >= if is_memory_short { SHORT_GENERATION_MAX } else { GENERATION_MAX } {
            ids.old = std::mem::take(&mut ids.young);
        }
        if let Err(position) = ids.young.binary_search(&id) {
            ids.young.insert(position, id);
        }
    }

    /// Adds the ids of another copy of the session. The newest ones remain if there are too many.
    pub(crate) fn extend(&mut self, more: impl IntoIterator<Item = MessageId>) {
        let mut all = self.to_vec();
        all.extend(more);
        all.sort_unstable();
        all.dedup();
        let mut newest = all.rchunks(GENERATION_MAX).map(<[_]>::to_vec);
        self.0 = newest.next().map(|young| Box::new(Generations { young, old: newest.next().unwrap_or_default() }));
    }

    pub(crate) fn remove(&mut self, id: &MessageId) {
        if let Some(ids) = &mut self.0 {
            ids.young.retain(|known| known != id);
            ids.old.retain(|known| known != id);
        }
    }

    /// Begins a new generation.
    pub(crate) fn sweep(&mut self) {
        let young = self.0.take().map(|ids| ids.young).filter(|young| !young.is_empty());
        self.0 = young.map(|old| Box::new(Generations { young: Vec::new(), old }));
    }

    pub(crate) fn to_vec(&self) -> Vec<MessageId> {
        self.0.as_ref().map_or(Vec::new(), |ids| [&ids.old[..], &ids.young].concat())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(published_us: i64) -> MessageId {
        MessageId { published_us, fingerprint: 1 }
    }

    #[test]
    fn id_is_known_until_the_second_sweep() {
        let mut known = KnownIds::default();
        known.insert(id(2), false);
        known.extend([id(1)]);
        known.sweep();
        assert!(known.contains(&id(1)) && known.contains(&id(2)) && !known.contains(&id(3)));
        known.sweep();
        assert!(known.is_empty());
    }

    #[test]
    fn newest_ids_remain_when_there_are_too_many() {
        for (is_memory_short, generation) in [(false, GENERATION_MAX), (true, SHORT_GENERATION_MAX)] {
            let mut known = KnownIds::default();
            (0..30_000).for_each(|time| known.insert(id(time), is_memory_short));
            assert!(known.bytes() <= 2 * generation * size_of::<MessageId>());
            assert!(known.contains(&id(29_950)) && !known.contains(&id(0)));
            known.extend((30_000..60_000).map(id));
            assert_eq!(known.to_vec().len(), 2 * GENERATION_MAX);
            assert!(known.contains(&id(59_999)));
        }
    }
}
