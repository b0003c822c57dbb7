//! Damaged rows in PostgreSQL and Redis.

use bytes::Bytes;
use tickwire_store::{Change, Store, Warning};

use crate::behaviour::{put, scan, stamp};

/// The row `a` fills a page of a scan on its own.
pub(crate) async fn fill(store: &dyn Store) {
    let rows = vec![put("a", 5, vec![7; 4 << 20]), put("b", 5, "b"), put("c", 5, "c"), put("z", 5, "z")];
    store.commit(rows).await.unwrap();
}

/// Expects that the rows `a`, `b` and `c` are damaged, and that `z` is intact.
pub(crate) async fn damage_is_reported_and_can_be_replaced(store: &dyn Store) {
    let read = store.read_keys(["b".into(), "y".into(), "z".into()].into()).await.unwrap();
    assert_eq!(Vec::from_iter(read.values().map(Option::is_some)), [false, false, true]);
    assert_eq!(store.damaged_rows(), 1);
    assert_eq!(store.status().await.unwrap().warnings, [Warning::DamagedRows(1)]);

    assert_eq!(keys(store).await, ["z"]);
    assert_eq!(store.damaged_rows(), 3);
    let findings = store.check().await.unwrap();
    assert!(findings.len() == 3 && findings.concat().contains("the row b is damaged"), "{findings:?}");

    let delete = Change::Delete { key: "c".into(), stamp: stamp(1) };
    let committed = store.commit(vec![put("a", 1, ""), put("b", 1, ""), delete, put("z", 1, "")]).await.unwrap();
    assert_eq!((committed.stored, committed.outdated), (2, 1));
    assert_eq!(keys(store).await, ["a", "b", "z"]);
    assert_eq!(store.check().await.unwrap(), [""; 0]);
    assert_eq!(store.status().await.unwrap().warnings, [Warning::DamagedRows(3)]);
}

async fn keys(store: &dyn Store) -> Vec<Bytes> {
    scan(store, b"").await.into_iter().map(|entry| entry.key).collect()
}
