//! The behaviour that all back ends share.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use tickwire_store::{Change, Committed, Entry, KeyRange, Store, StoreStamp};

/// Runs each test of this file on stores that `$fixture::start()` provides. Each test gets the attribute, if there is one.
macro_rules! behaviour_tests {
    ($fixture:ident $(, #[$attribute:meta])?) => {
        $crate::behaviour::behaviour_tests!($fixture $(, #[$attribute])?:
            newer_value_replaces_older,
            stamps_have_the_order_of_numbers,
            delete_removes_value_and_stamp,
            delete_keeps_newer_values,
            scan_returns_exactly_the_keys_with_the_prefix,
            values_of_any_size_are_stored,
            any_bytes_are_keys,
            single_keys_are_read,
            ranges_are_read_in_both_directions,
            counting_commits_changes_no_result,
            many_entries_come_in_chunks,
            large_values_come_in_small_chunks,
            scan_continues_while_entries_change,
            two_writers_keep_the_newest_values,
            empty_batch_changes_nothing,
            status_counts_entries,
            compacted_store_keeps_its_entries
        );
    };
    ($fixture:ident $(, #[$attribute:meta])?: $test:ident $(, $rest:ident)*) => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        $(#[$attribute])?
        async fn $test() {
            $crate::behaviour::$test(&<$fixture>::start().await).await;
        }
        $crate::behaviour::behaviour_tests!($fixture $(, #[$attribute])?: $($rest),*);
    };
    ($fixture:ident $(, #[$attribute:meta])?:) => {};
}
pub(crate) use behaviour_tests;

/// A back end with an empty store.
pub(crate) trait Fixture {
    /// The format of a new store, and the oldest version that reads it.
    fn format(&self) -> (u32, &'static str) {
        (2, "0.7.0")
    }

    /// Opens the store once more.
    async fn open(&self) -> Arc<dyn Store>;
}

/// A back end whose process only this test uses.
pub(crate) trait Restart: Fixture {
    /// Stops the process that keeps the state, and starts it again.
    async fn restart(&self);
}

pub(crate) fn stamp(seq: u64) -> StoreStamp {
    StoreStamp { clock: 7, incarnation: 1, node: 9, seq }
}

pub(crate) fn put(key: impl Into<Bytes>, seq: u64, value: impl Into<Bytes>) -> Change {
    Change::Put { key: key.into(), stamp: stamp(seq), value: value.into() }
}

pub(crate) fn delete(key: impl Into<Bytes>) -> Change {
    Change::Delete { key: key.into(), stamp: StoreStamp::MAX }
}

pub(crate) async fn scan(store: &dyn Store, prefix: &[u8]) -> Vec<Entry> {
    store.scan(prefix).try_collect::<Vec<_>>().await.unwrap().concat()
}

/// Key, number of the stamp and value of each entry.
pub(crate) async fn rows(store: &dyn Store, prefix: &[u8]) -> Vec<(Bytes, u64, Bytes)> {
    scan(store, prefix).await.into_iter().map(|entry| (entry.key, entry.stamp.seq, entry.value)).collect()
}

fn row(key: &'static str, seq: u64, value: &'static str) -> (Bytes, u64, Bytes) {
    (key.into(), seq, value.into())
}

pub(crate) async fn newer_value_replaces_older(fixture: &impl Fixture) {
    let store = fixture.open().await;
    let commit = |changes| async { store.commit(changes).await.unwrap() };
    assert_eq!(
        commit(vec![put("a", 2, "two"), put("b", 2, "two")]).await,
        Committed { stored: 2, outdated: 0, ..Committed::default() }
    );
    assert_eq!(
        commit(vec![put("a", 1, "one"), put("b", 3, "three")]).await,
        Committed { stored: 1, outdated: 1, ..Committed::default() }
    );
    // The caller repeats a commit whose answer was lost, and that is no news from somebody else.
    assert_eq!(commit(vec![put("a", 2, "again")]).await, Committed { stored: 1, outdated: 0, ..Committed::default() });
    assert_eq!(
        commit(vec![put("c", 1, ""), put("c", 3, "last"), put("c", 2, "")]).await,
        Committed { stored: 1, outdated: 0, ..Committed::default() }
    );
    assert_eq!(rows(&*store, b"").await, [row("a", 2, "again"), row("b", 3, "three"), row("c", 3, "last")]);

    // The clock of the epoch decides first.
    let next_epoch = StoreStamp { clock: 8, incarnation: 0, node: 0, seq: 0 };
    let change = Change::Put { key: "a".into(), stamp: next_epoch, value: "next".into() };
    assert_eq!(commit(vec![change]).await.stored, 1);
    assert_eq!(scan(&*store, b"a").await, [Entry { key: "a".into(), stamp: next_epoch, value: "next".into() }]);
}

pub(crate) async fn stamps_have_the_order_of_numbers(fixture: &impl Fixture) {
    let store = fixture.open().await;
    let numbers = [0, 1, 0x7f, 0x80, 0xff, 0x100, 0xffff_ffff, 0x1_0000_0000, 1 << 53, (1 << 53) + 1, u64::MAX];
    let parts: [fn(u64) -> StoreStamp; 4] = [
        |clock| StoreStamp { clock, ..StoreStamp::default() },
        |incarnation| StoreStamp { incarnation, ..StoreStamp::default() },
        |node| StoreStamp { node, ..StoreStamp::default() },
        |seq| StoreStamp { seq, ..StoreStamp::default() },
    ];
    for (part, stamp) in parts.into_iter().enumerate() {
        let put = |number| vec![Change::Put { key: format!("{part}").into(), stamp: stamp(number), value: "".into() }];
        for pair in numbers.windows(2) {
            assert_eq!(store.commit(put(pair[1])).await.unwrap().stored, 1, "part {part}, {pair:?}");
            assert_eq!(store.commit(put(pair[0])).await.unwrap().stored, 0, "part {part}, {pair:?}");
        }
    }
}

pub(crate) async fn delete_removes_value_and_stamp(fixture: &impl Fixture) {
    let store = fixture.open().await;
    store.commit(vec![put("a", 5, "a"), put("b", 5, "b"), put("c", 5, "c")]).await.unwrap();
    let changes = vec![delete("a"), delete("missing"), delete("b"), put("b", 1, "new")];
    assert_eq!(store.commit(changes).await.unwrap(), Committed { stored: 1, outdated: 0, ..Committed::default() });
    assert_eq!(rows(&*store, b"").await, [row("b", 1, "new"), row("c", 5, "c")]);
    assert_eq!(store.commit(vec![put("a", 1, "new")]).await.unwrap().stored, 1);
    assert_eq!(store.commit(vec![put("c", 9, "c"), delete("c")]).await.unwrap(), Committed::default());
    assert_eq!(rows(&*store, b"").await, [row("a", 1, "new"), row("b", 1, "new")]);
}

pub(crate) async fn delete_keeps_newer_values(fixture: &impl Fixture) {
    let store = fixture.open().await;
    let delete_until = |key: &'static str, seq| Change::Delete { key: key.into(), stamp: stamp(seq) };
    store.commit(["a", "b", "c", "d"].map(|key| put(key, 5, "five")).to_vec()).await.unwrap();
    let changes = vec![
        delete_until("a", 4),
        delete_until("b", 5),
        // The value that is stored since then is newer than the deleted one, but older than the put before it.
        delete_until("c", 5),
        put("c", 3, "three"),
        delete_until("d", 4),
        put("d", 3, "three"),
    ];
    assert_eq!(store.commit(changes).await.unwrap(), Committed { stored: 1, outdated: 1, ..Committed::default() });
    assert_eq!(rows(&*store, b"").await, [row("a", 5, "five"), row("c", 3, "three"), row("d", 5, "five")]);
}

pub(crate) async fn scan_returns_exactly_the_keys_with_the_prefix(fixture: &impl Fixture) {
    let store = fixture.open().await;
    let keys: [&[u8]; 12] = [
        b"",
        b"bar",
        b"bar/",
        b"bar/*",
        b"bar/EURUSD",
        b"bar/\xff",
        b"bar/\xff\xff",
        b"bar0",
        b"bar?",
        b"last/EURUSD",
        b"\xff",
        b"\xff\xffa",
    ];
    store.commit(keys.map(|key| put(key, 1, key)).to_vec()).await.unwrap();
    for prefix in keys.into_iter().chain([&b"b"[..], b"bar/\xfe", b"nothing", b"\xff\xff", b"bar/E%", b"[b]"]) {
        let found: Vec<_> = scan(&*store, prefix).await.into_iter().map(|entry| entry.key).collect();
        let expected: Vec<_> = keys.into_iter().filter(|key| key.starts_with(prefix)).collect();
        assert_eq!(found, expected, "prefix {prefix:?}");
    }
}

pub(crate) async fn values_of_any_size_are_stored(fixture: &impl Fixture) {
    let store = fixture.open().await;
    let large: Vec<u8> = (0..1 << 20).map(|_| fastrand::u8(..)).collect();
    store.commit(vec![put("empty", 1, ""), put("large", 1, large.clone())]).await.unwrap();
    let entries = scan(&*store, b"").await;
    assert_eq!(entries[0].value, "");
    assert!(entries[1].value == large);
}

pub(crate) async fn any_bytes_are_keys(fixture: &impl Fixture) {
    let store = fixture.open().await;
    let mut keys: Vec<Vec<u8>> = (0..=255).map(|byte| vec![byte]).collect();
    keys.extend((0..=255).map(|byte| vec![byte, 0, 255 - byte, b'\n', b'\'', b'\\']));
    keys.sort();
    store.commit(keys.iter().map(|key| put(key.clone(), 1, key.clone())).collect()).await.unwrap();
    let entries = scan(&*store, b"").await;
    assert!(entries.iter().all(|entry| entry.key == entry.value));
    assert_eq!(entries.into_iter().map(|entry| entry.key.to_vec()).collect::<Vec<_>>(), keys);
    store.commit(keys.into_iter().map(delete).collect()).await.unwrap();
    assert_eq!(scan(&*store, b"").await, []);
}

pub(crate) async fn ranges_are_read_in_both_directions(fixture: &impl Fixture) {
    let store = fixture.open().await;
    let key = |number: usize| Bytes::from(format!("{number:04}"));
    store.commit((0..5_000).step_by(2).map(|number| put(key(number), 1, "old")).collect()).await.unwrap();
    // An embedded store now has these in its tree, and the next changes in its journal.
    store.use_journal(false).await.unwrap();
    store.use_journal(true).await.unwrap();
    store.commit((0..5_000).filter(|number| number % 4 > 0).map(|it| put(key(it), 2, "new")).collect()).await.unwrap();
    store.commit((4_000..4_900).step_by(3).map(|number| delete(key(number))).collect()).await.unwrap();

    let range = |start, end: Option<usize>| KeyRange { start: key(start), end: end.map(key) };
    let ranges = vec![range(0, None), range(3_990, Some(4_801)), range(7, Some(8)), range(9, Some(3))];
    let mut all = Vec::new();
    for range in &ranges {
        let ascending = store.scan_range(range.clone()).try_concat().await.unwrap();
        let chunks: Vec<_> = store.scan_back(range.clone(), 3).try_collect().await.unwrap();

        assert!(chunks.first().is_none_or(|first| first.len() < 20), "{range:?}");
        assert!(chunks.iter().flatten().eq(ascending.iter().rev()), "{range:?}");

        for (number, is_stored) in [(7, true), (4_003, false)] {
            let (entry, pages) = store.read_and_scan_back(key(number), range.clone(), 3).await.unwrap();
            assert_eq!(entry.map(|entry| entry.key), is_stored.then(|| key(number)));
            assert_eq!(pages.try_collect::<Vec<_>>().await.unwrap(), chunks);
        }
        all.extend(ascending);
    }

    assert_eq!(all.len(), 4_700 + 544 + 1);
    for count in [1, all.len() - 1] {
        assert_eq!(store.read_ranges(ranges.clone(), count).await.unwrap(), all[..count]);
    }
    assert_eq!(store.read_ranges(ranges, usize::MAX).await.unwrap(), all);
}

pub(crate) async fn many_entries_come_in_chunks(fixture: &impl Fixture) {
    let store = fixture.open().await;
    let keys: Vec<Bytes> = (0..100_000).map(|number| format!("last/{number:06}").into()).collect();
    for (number, keys) in keys.chunks(10_000).enumerate() {
        let changes = keys.iter().map(|key| put(key.clone(), 1, vec![b'x'; 100])).collect();
        assert_eq!(store.commit(changes).await.unwrap().stored, 10_000, "batch {number}");
    }
    let chunks: Vec<_> = store.scan(b"last/").try_collect().await.unwrap();
    assert!(chunks.len() > 10 && chunks.iter().all(|chunk| !chunk.is_empty()));
    assert!(chunks.into_iter().flatten().map(|entry| entry.key).eq(keys));
}

pub(crate) async fn large_values_come_in_small_chunks(fixture: &impl Fixture) {
    let store = fixture.open().await;
    let value = Bytes::from(vec![7; 1 << 20]);
    for number in 0..10_u8 {
        store.commit(vec![put(vec![number], 1, value.clone())]).await.unwrap();
    }
    let sizes: Vec<_> = store.scan(b"").map_ok(|chunk| chunk.len()).try_collect().await.unwrap();
    assert_eq!(sizes.iter().sum::<usize>(), 10);
    assert!(sizes.iter().all(|size| *size <= 5), "{sizes:?}");
}

pub(crate) async fn scan_continues_while_entries_change(fixture: &impl Fixture) {
    let store = fixture.open().await;
    let key = |number: u32| format!("{number:05}");
    store.commit((0..10_000).map(|number| put(key(number), 1, "old")).collect()).await.unwrap();
    let mut chunks = store.scan(b"");
    let mut found = chunks.next().await.unwrap().unwrap();
    // The caller commits in the middle of a scan. The entry with which the first chunk ended disappears.
    store.commit(vec![delete(found.last().unwrap().key.clone()), put(key(0), 2, "new")]).await.unwrap();
    while let Some(chunk) = chunks.next().await {
        found.extend(chunk.unwrap());
    }
    assert!(found.into_iter().map(|entry| entry.key).eq((0..10_000).map(key)));
}

pub(crate) async fn two_writers_keep_the_newest_values(fixture: &impl Fixture) {
    const ROUNDS: u64 = 30;
    const KEYS: u64 = 50;
    // The writers use the keys in opposite orders, and each deletes and creates a key that the other needs as well.
    let write = async |store: Arc<dyn Store>, parity: u64| {
        let mut stored = 0;
        for round in 0..ROUNDS {
            let mut keys: Vec<_> = (0..KEYS).collect();
            if parity == 1 {
                keys.reverse();
            }
            let seq = round * 2 + parity;
            let mut changes: Vec<_> =
                keys.iter().map(|key| put(format!("shared/{key}"), seq, format!("{seq}"))).collect();
            changes.extend([delete("other/a"), delete("other/b"), put("other/a", seq, ""), put("other/b", seq, "")]);
            let committed = store.commit(changes).await.unwrap();
            assert_eq!(committed.stored + committed.outdated, 52);
            stored += committed.stored;
        }
        stored
    };
    let (one, other) = (fixture.open().await, fixture.open().await);
    let (first, second) = tokio::join!(write(one.clone(), 0), write(other, 1));
    assert!(first + second >= 52);
    let entries = scan(&*one, b"shared/").await;
    assert_eq!(entries.len(), 50);
    let newest = stamp(ROUNDS * 2 - 1);
    assert!(entries.iter().all(|entry| entry.stamp == newest && entry.value == newest.seq.to_string()));
    assert_eq!(scan(&*one, b"other/").await.len(), 2);
}

pub(crate) async fn empty_batch_changes_nothing(fixture: &impl Fixture) {
    let store = fixture.open().await;
    assert_eq!(store.commit(Vec::new()).await.unwrap(), Committed::default());
    assert_eq!(scan(&*store, b"").await, []);
}

pub(crate) async fn status_counts_entries(fixture: &impl Fixture) {
    let store = fixture.open().await;
    assert_eq!(store.status().await.unwrap().entries, 0);
    store.commit((0..100_u8).map(|byte| put(vec![byte], 1, vec![byte; 1000])).collect()).await.unwrap();
    store.commit(vec![delete(vec![7]), put(vec![8], 0, "")]).await.unwrap();
    let status = store.status().await.unwrap();
    assert_eq!((status.entries, (status.format, &*status.oldest_version)), (99, fixture.format()));
    assert!((99_000..200_000).contains(&status.bytes) && status.file_bytes >= status.bytes, "{status:?}");
    // A new value counts instead of the old one, and deleted entries no longer count.
    store.commit((0..100_u8).map(|byte| put(vec![byte], 2, vec![byte; 500])).collect()).await.unwrap();
    let smaller = store.status().await.unwrap().bytes;
    assert!((50_000..100_000).contains(&smaller), "{smaller}");
    store.commit((0..90_u8).map(|byte| delete(vec![byte])).collect()).await.unwrap();
    let smallest = store.status().await.unwrap().bytes;
    assert!((5_000..20_000).contains(&smallest), "{smallest}");
}

pub(crate) async fn compacted_store_keeps_its_entries(fixture: &impl Fixture) {
    let store = fixture.open().await;
    let key = |number: u32| format!("{number:05}");
    store.commit((0..10_000).map(|number| put(key(number), 1, vec![b'x'; 100])).collect()).await.unwrap();
    store
        .commit((0..10_000).filter(|number| number % 10 > 0).map(|number| delete(key(number))).collect())
        .await
        .unwrap();
    let before = store.status().await.unwrap();
    store.compact().await.unwrap();
    let after = store.status().await.unwrap();
    assert!(after.entries == before.entries && after.file_bytes <= before.file_bytes, "{before:?}, {after:?}");
    assert!(scan(&*store, b"").await.into_iter().map(|entry| entry.key).eq((0..10_000).step_by(10).map(key)));
    assert_eq!(store.commit(vec![put(key(0), 2, "new")]).await.unwrap().stored, 1);
}

pub(crate) async fn state_survives_a_restart(fixture: &impl Restart) {
    let store = fixture.open().await;
    store.commit(vec![put("a", 5, "five"), put("b", 1, "one")]).await.unwrap();
    drop(store);
    fixture.restart().await;
    let store = fixture.open().await;
    assert_eq!(rows(&*store, b"").await, [row("a", 5, "five"), row("b", 1, "one")]);
    assert_eq!(store.commit(vec![put("a", 4, "four")]).await.unwrap().outdated, 1);
    assert_eq!(store.status().await.unwrap().warnings, []);
}

pub(crate) async fn single_keys_are_read(fixture: &impl Fixture) {
    let store = fixture.open().await;
    let key = |number: u64| Bytes::from(number.to_string());
    store.commit((0..1500).step_by(2).map(|number| put(key(number), number, key(number))).collect()).await.unwrap();

    let entry = |number| Entry { key: key(number), stamp: stamp(number), value: key(number) };
    let expected = (1..1200).map(|number| (key(number), (number % 2 == 0).then(|| entry(number))));
    assert_eq!(store.read_keys((1..1200).map(key).collect()).await.unwrap(), expected.collect());
}

pub(crate) async fn counting_commits_changes_no_result(fixture: &impl Fixture) {
    let store = fixture.open().await;
    let resets = store.status().await.unwrap().resets;
    store.count_commits(Some("writer".to_owned())).await.unwrap();

    for seq in 1..4 {
        let committed = store.commit(vec![put("a", seq, "a")]).await.unwrap();
        assert_eq!(committed, Committed { stored: 1, ..Committed::default() });
        assert_eq!(store.status().await.unwrap().resets, resets);
    }
    assert_eq!(rows(&*store, b"").await, [row("a", 3, "a")]);

    store.count_commits(None).await.unwrap();
    assert_eq!(store.status().await.unwrap().entries, 1);
}
