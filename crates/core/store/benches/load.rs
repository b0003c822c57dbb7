//! How long 100,000 entries take to commit and to load: `cargo bench -p tickwire-store -- [URL]`, by default in a folder.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a benchmark fails by panicking, and prints its result")]

use std::{
    env,
    time::{Instant, SystemTime},
};

use futures_util::TryStreamExt;
use tickwire_store::{Change, EmbeddedConfig, PostgresConfig, RedisConfig, Store, StoreConfig, StoreStamp, open};

const ENTRIES: usize = 100_000;

#[tokio::main]
async fn main() {
    let folder = tempfile::tempdir().unwrap();
    let url = env::args().skip(1).find(|argument| argument.contains("://"));
    let config = match url {
        Some(url) if url.starts_with("redis") => StoreConfig::Redis(RedisConfig::new(url)),
        Some(url) => StoreConfig::Postgres(PostgresConfig::new(url)),
        None => StoreConfig::Embedded(EmbeddedConfig::new(folder.path())),
    };
    let store = open(config.clone()).await.unwrap();
    for seq in 1..=3 {
        measure_commits(&*store, seq, 5000).await;
    }
    measure_commits(&*store, 4, 100).await;
    println!("{:?}", store.status().await.unwrap());
    drop(store);
    for _ in 0..3 {
        let start = Instant::now();
        let store = open(config.clone()).await.unwrap();
        let opened = start.elapsed();
        let mut chunks = store.scan(b"last/");
        let mut entries = chunks.try_next().await.unwrap().unwrap().len();
        let first_chunk = start.elapsed();
        while let Some(chunk) = chunks.try_next().await.unwrap() {
            entries += chunk.len();
        }
        assert_eq!(entries, ENTRIES);
        println!(
            "loaded {entries} entries in {:?}: opened after {opened:?}, first chunk after {first_chunk:?}",
            start.elapsed()
        );
    }
}

async fn measure_commits(store: &dyn Store, seq: u64, batch: usize) {
    // A database can have the entries of earlier runs.
    let clock = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    let stamp = StoreStamp { clock, seq, ..StoreStamp::default() };
    let change = |number| Change::Put { key: format!("last/{number:06}").into(), stamp, value: vec![b'x'; 100].into() };
    let start = Instant::now();
    for first in (0..ENTRIES).step_by(batch) {
        let committed = store.commit((first..first + batch).map(change).collect()).await.unwrap();
        assert_eq!(committed.stored, batch);
    }
    let taken = start.elapsed();
    println!(
        "committed {ENTRIES} entries in batches of {batch}: {taken:?}, {:?} a batch",
        taken / u32::try_from(ENTRIES / batch).unwrap()
    );
}
