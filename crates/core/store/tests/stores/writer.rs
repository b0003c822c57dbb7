//! A process that commits until it is killed. This test binary starts itself again for it.

use std::{
    env,
    io::{BufRead, BufReader, Lines},
    path::{Path, PathBuf},
    process::{Child, ChildStdout, Command, Stdio},
};

use tickwire_store::{EmbeddedConfig, Store, StoreConfig};

use crate::behaviour::{put, scan, stamp};

const FOLDER: &str = "TEST_STORE_FOLDER";

/// The number of keys that each batch of a writer changes.
const KEYS: u64 = 200;

/// A batch that changes all keys. Every value is as long as its number says, so that pages split and merge.
pub(crate) async fn commit_batch(store: &dyn Store, seq: u64) -> Result<(), tickwire_store::StoreError> {
    let length = usize::try_from(seq % 50 * 20).unwrap();
    store.commit((0..KEYS).map(|key| put(format!("{key}"), seq, vec![0; length])).collect()).await.map(drop)
}

/// Checks that all keys have the values of one batch, and returns its number. 0 if nothing was committed.
pub(crate) async fn last_batch(store: &dyn Store) -> u64 {
    let entries = scan(store, b"").await;
    let Some(first) = entries.first() else { return 0 };
    assert_eq!(entries.len(), usize::try_from(KEYS).unwrap());
    assert!(entries.iter().all(|entry| entry.stamp == first.stamp), "a batch was stored in part");
    assert_eq!(first.stamp, stamp(first.stamp.seq));
    first.stamp.seq
}

/// The process. It is killed when it is dropped.
pub(crate) struct Writer {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Writer {
    /// Starts a process that commits to the store in `folder`.
    pub(crate) fn start(folder: &Path) -> Self {
        let mut command = Command::new(env::current_exe().unwrap());
        command
            .args(["--ignored", "--exact", "writer::process", "--nocapture"])
            .env(FOLDER, folder)
            .stdout(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        Self { process, lines }
    }

    /// Waits for the next commit, and returns its number.
    pub(crate) fn next_commit(&mut self) -> u64 {
        let mut numbers = self.lines.by_ref().filter_map(|line| line.unwrap().strip_prefix("committed ")?.parse().ok());
        numbers.next().expect("the writer ended")
    }

    /// Kills the process, and returns the number of its last acknowledged commit.
    pub(crate) fn kill(mut self) -> u64 {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
        let last = self.lines.by_ref().filter_map(|line| line.ok()?.strip_prefix("committed ")?.parse().ok()).last();
        last.unwrap_or_default()
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // It fails if the process has ended already.
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

#[tokio::test]
#[ignore = "started by Writer::start"]
async fn process() {
    let folder = PathBuf::from(env::var_os(FOLDER).expect("Writer::start names the folder"));
    let store = tickwire_store::open(StoreConfig::Embedded(EmbeddedConfig::new(folder))).await.unwrap();
    let first = last_batch(&*store).await + 1;
    for seq in first..=u64::MAX {
        commit_batch(&*store, seq).await.unwrap();
        println!("committed {seq}");
        // Kills then also hit folds, and commits that bypass the journal.
        store.use_journal(seq % 4 != 0).await.unwrap();
    }
}
