//! Merges the scans of several databases into one.

use futures_util::{Stream, TryStreamExt, future::join_all, stream, stream::BoxStream};

use super::{ShardedStore, shard::READ_TIMEOUT};
use crate::{Entry, StoreError, pages::Order};

/// The scan of one database.
struct Source<'a> {
    shard: usize,
    /// `None` when it has ended.
    pages: Option<BoxStream<'a, Result<Vec<Entry>, StoreError>>>,
    /// The entries that were read and not returned yet.
    entries: Vec<Entry>,
}

/// The entries of all databases that work, each key once with its newest stamp. Each database has one scan.
pub(super) fn scan<'a>(
    store: &'a ShardedStore,
    scans: Vec<BoxStream<'a, Result<Vec<Entry>, StoreError>>>,
    order: Order,
) -> impl Stream<Item = Result<Vec<Entry>, StoreError>> + use<'a> {
    let source = |(shard, pages)| Source { shard, pages: Some(pages), entries: Vec::new() };
    let sources: Vec<_> = scans.into_iter().enumerate().map(source).collect();
    stream::try_unfold(sources, move |mut sources| async move {
        join_all(sources.iter_mut().map(|source| source.read(store))).await;
        // Otherwise it would look as if nothing were stored.
        store.check_any_works()?;
        sources.retain(|source| !source.entries.is_empty());
        let chunk = merge(sources.iter_mut().map(|source| &mut source.entries), order);
        Ok((!chunk.is_empty()).then_some((chunk, sources)))
    })
}

impl Source<'_> {
    /// Reads the next page if all entries of the last one were returned.
    async fn read(&mut self, store: &ShardedStore) {
        let shard = &store.shards[self.shard];
        let Some(pages) = self.pages.as_mut().filter(|_| self.entries.is_empty()) else { return };
        if shard.is_left_out() {
            self.pages = None;
            return;
        }
        match shard.answer(READ_TIMEOUT, pages.try_next()).await {
            Ok(Some(page)) => self.entries = page,
            Ok(None) => self.pages = None,
            Err(error) => {
                store.failed(shard, error);
                shard.is_left_out();
                self.pages = None;
            }
        }
    }
}

/// Takes the entries up to the last key that all sources have reached.
fn merge<'a>(sources: impl Iterator<Item = &'a mut Vec<Entry>>, order: Order) -> Vec<Entry> {
    let sources: Vec<_> = sources.collect();
    let ends = sources.iter().filter_map(|entries| entries.last()).map(|entry| entry.key.clone());
    let Some(end) = ends.min_by(|one, other| order.compare(one, other)) else { return Vec::new() };

    let mut merged = Vec::new();
    for entries in sources {
        merged.extend(entries.drain(..entries.partition_point(|entry| order.compare(&entry.key, &end).is_le())));
    }
    merged.sort_by(|one, other| order.compare(&one.key, &other.key).then(other.stamp.cmp(&one.stamp)));
    merged.dedup_by(|later, first| later.key == first.key);
    merged
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StoreStamp;

    fn entry(key: &'static str, seq: u64) -> Entry {
        Entry { key: key.into(), stamp: StoreStamp { seq, ..StoreStamp::default() }, value: "".into() }
    }

    #[test]
    fn newest_entry_of_each_key_comes_in_order() {
        let mut sources = [
            vec![entry("a", 1), entry("c", 2), entry("d", 1)],
            vec![entry("a", 2), entry("c", 1)],
            vec![entry("b", 1), entry("e", 1)],
        ];
        assert_eq!(merge(sources.iter_mut(), Order::Ascending), [entry("a", 2), entry("b", 1), entry("c", 2)]);
        // The second source can have a newer value of `d` in its next page.
        assert_eq!(sources, [vec![entry("d", 1)], vec![], vec![entry("e", 1)]]);
    }
}
