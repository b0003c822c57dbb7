//! Several databases that share the keys.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use tickwire_store::{PostgresConfig, ShardConfig, Store, StoreConfig, StoreError, Warning};
use tokio::time::sleep;

use crate::{
    behaviour::{Fixture, behaviour_tests, delete, put, rows, scan},
    redis::Redis,
    server::Crash,
};

behaviour_tests!(Sharded, #[ignore = "needs Redis"]:
    newer_value_replaces_older,
    delete_removes_value_and_stamp,
    delete_keeps_newer_values,
    scan_returns_exactly_the_keys_with_the_prefix,
    values_of_any_size_are_stored,
    any_bytes_are_keys,
    single_keys_are_read,
    counting_commits_changes_no_result,
    scan_continues_while_entries_change,
    two_writers_keep_the_newest_values,
    empty_batch_changes_nothing,
    status_counts_entries,
    compacted_store_keeps_its_entries
);

/// Three databases.
struct Sharded(Vec<Redis>);

impl Sharded {
    async fn start() -> Self {
        Self(vec![Redis::start().await, Redis::start().await, Redis::start().await])
    }
}

impl Fixture for Sharded {
    fn format(&self) -> (u32, &'static str) {
        self.0[0].format()
    }

    async fn open(&self) -> Arc<dyn Store> {
        open(&self.0.iter().collect::<Vec<_>>(), &[]).await.unwrap()
    }
}

async fn open(databases: &[&Redis], leaving: &[&Redis]) -> Result<Arc<dyn Store>, StoreError> {
    let shard =
        |is_leaving| move |redis: &&Redis| ShardConfig { place: StoreConfig::Redis(redis.config()), is_leaving };
    let shards = databases.iter().map(shard(false)).chain(leaving.iter().map(shard(true)));
    tickwire_store::open(StoreConfig::Sharded(shards.collect())).await
}

fn key(number: u32) -> String {
    format!("quote/{number:05}")
}

/// The keys in each of the databases.
async fn keys(databases: &[&Redis]) -> Vec<BTreeSet<Bytes>> {
    let mut keys = Vec::new();
    for redis in databases {
        keys.push(scan(&*redis.open().await, b"").await.into_iter().map(|entry| entry.key).collect());
    }
    keys
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn databases_can_be_added_and_removed_without_loss() {
    let (a, b, c) = (&Redis::start().await, &Redis::start().await, &Redis::start().await);
    let expected = |seq: u64| (0..10_000).map(move |number| (key(number).into(), seq, Bytes::from("x")));
    // A single database becomes the first of several.
    let changes = |seq| (0..10_000).map(move |number| put(key(number), seq, "x")).collect();
    a.open().await.commit(changes(1)).await.unwrap();
    let two = open(&[a, b], &[]).await.unwrap();
    assert!(rows(&*two, b"").await.into_iter().eq(expected(1)));
    two.commit(changes(2)).await.unwrap();
    assert!(rows(&*two, b"").await.into_iter().eq(expected(2)), "the old values in the first database do not appear");
    two.commit(vec![delete(key(0)), delete(key(1)), delete(key(2)), delete(key(3))]).await.unwrap();
    assert!(rows(&*two, b"").await.into_iter().eq(expected(2).skip(4)), "no old value comes back");

    two.compact().await.unwrap();
    let keys_of_two = keys(&[a, b]).await;
    assert!(keys_of_two.iter().all(|keys| keys.len() > 4_500) && keys_of_two[0].is_disjoint(&keys_of_two[1]));

    // The third database takes some keys of both, and the second one leaves.
    let three = open(&[a, c], &[b]).await.unwrap();
    assert!(rows(&*three, b"").await.into_iter().eq(expected(2).skip(4)));
    three.compact().await.unwrap();
    let keys_of_three = keys(&[a, b, c]).await;
    assert_eq!(keys_of_three.iter().map(|keys| keys.len()).sum::<usize>(), 9_996);
    assert!(keys_of_three[1].is_empty() && keys_of_three[2].len() > 4_500);
    assert!(rows(&*open(&[a, c], &[]).await.unwrap(), b"").await.into_iter().eq(expected(2).skip(4)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn others_continue_while_a_database_is_absent() {
    let (present, absent) = (&Redis::start().await, &Redis::start_alone(&[]).await);
    let changes = |seq| (0..100).map(move |number| put(key(number), seq, "x")).collect::<Vec<_>>();
    open(&[present, absent], &[]).await.unwrap().commit(changes(1)).await.unwrap();
    let homes = keys(&[present, absent]).await;
    absent.crash().await;

    // The store opens without it, and says what is missing.
    let store = open(&[present, absent], &[]).await.unwrap();
    assert!(scan(&*store, b"").await.into_iter().map(|entry| entry.key).eq(homes[0].iter().cloned()));
    let committed = store.commit(changes(2)).await.unwrap();
    assert_eq!((committed.stored, &committed.unsaved), (homes[0].len(), &homes[1]));
    // A value can be in any of the databases.
    let key_of_present = homes[0].first().unwrap();
    let committed = store.commit(vec![delete(key_of_present.clone())]).await.unwrap();
    assert!(committed.unsaved.contains(key_of_present));
    let status = store.status().await.unwrap();
    assert!(matches!(&status.warnings[..], [Warning::AbsentDatabase(reason)] if reason.contains("Connection refused")));
    assert_eq!(status.returned_databases, 0);
    store.compact().await.unwrap_err();

    absent.start_again().await;
    while store.status().await.unwrap().returned_databases == 0 {
        sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(store.status().await.unwrap().warnings, []);
    assert_eq!(scan(&*store, b"").await.len(), 99);
    let unsaved = changes(2)
        .into_iter()
        .filter(|change| matches!(change, tickwire_store::Change::Put { key, .. } if homes[1].contains(key)));
    assert_eq!(store.commit(unsaved.collect()).await.unwrap().stored, homes[1].len());

    absent.crash().await;
    let alone = open(&[absent], &[]).await.unwrap_err();
    assert!(matches!(alone, StoreError::Unavailable { .. }), "{alone:?}");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn lists_that_can_never_work_are_refused() {
    let redis = &Redis::start().await;
    let twice = open(&[redis, redis], &[]).await.unwrap_err();
    assert!(twice.to_string().contains("is listed twice"), "{twice}");
    let none = open(&[], &[redis]).await.unwrap_err();
    assert!(none.to_string().contains("no database is left for new values"), "{none}");
}

/// The names decide where the keys are, so they must never change.
#[tokio::test]
async fn user_password_and_options_do_not_decide_where_keys_belong() {
    let urls = ["postgres://anna:one@db/tickwire", "postgres://ben:two@db:5432/tickwire?sslmode=disable"];
    let shard = |url| ShardConfig { place: StoreConfig::Postgres(PostgresConfig::new(url)), is_leaving: false };
    let error = tickwire_store::open(StoreConfig::Sharded(urls.map(shard).to_vec())).await.unwrap_err();
    assert!(error.to_string().starts_with("db:5432/tickwire/tickwire_state is listed twice"), "{error}");
}
