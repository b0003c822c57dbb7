use tempfile::TempDir;

use super::*;
use crate::{EmbeddedConfig, embedded::EmbeddedStore};

type Counted = CountedStore<EmbeddedStore>;

async fn open() -> (TempDir, Counted) {
    let folder = tempfile::tempdir().unwrap();
    let counted = CountedStore::new(EmbeddedStore::open(EmbeddedConfig::new(folder.path())).await.unwrap());
    counted.count_commits(Some("live".to_owned())).await.unwrap();
    counted.commit(Vec::new()).await.unwrap();
    (folder, counted)
}

async fn all_rows(counted: &Counted) -> Vec<Entry> {
    counted.store.scan(b"").try_concat().await.unwrap()
}

async fn restore(counted: &Counted, backup: Vec<Entry>) {
    for Entry { key, stamp, value } in backup {
        counted.store.commit(vec![delete(key.clone()), Change::Put { key, stamp, value }]).await.unwrap();
    }
}

async fn commit_without_answer(store: &EmbeddedStore, counter: &mut Counter, now: Duration) {
    let mut changes = Vec::new();
    counter.add_changes(&mut changes, now);
    store.commit(changes).await.unwrap();
}

#[tokio::test]
async fn unanswered_commit_does_not_hide_the_loss_of_the_next() {
    let (_folder, counted) = open().await;
    commit_without_answer(&counted.store, counted.counter.lock().await.as_mut().unwrap(), unix_time()).await;
    let standby = all_rows(&counted).await;
    counted.commit(Vec::new()).await.unwrap();
    assert_eq!(counted.status().await.unwrap().resets, 0);

    restore(&counted, standby).await;
    assert_eq!(counted.status().await.unwrap().resets, 1);
}

#[tokio::test]
async fn second_restore_of_a_backup_is_noticed() {
    let (_folder, counted) = open().await;
    let backup = all_rows(&counted).await;
    for losses in 1..3 {
        assert_eq!(counted.commit(Vec::new()).await.unwrap(), Committed::default());
        restore(&counted, backup.clone()).await;
        assert_eq!(counted.status().await.unwrap().resets, losses);
    }
}

#[tokio::test]
async fn rows_of_a_crashed_writer_are_removed_but_not_those_of_an_idle_one() {
    let (_folder, counted) = open().await;
    let long_ago = unix_time() - ABANDONED_AFTER * 2;
    commit_without_answer(&counted.store, &mut Counter::new("crashed"), long_ago).await;
    counted.apply(Vec::new(), long_ago).await.unwrap();
    counted.status().await.unwrap();

    counted.compact().await.unwrap();
    let status = counted.status().await.unwrap();
    assert_eq!((status.entries, status.resets), (2, 0));
}
