//! A store of any kind, and its backup in one file.
//!
//! Backups are made with the tools of the databases. `tickwire store import` would write the layout of this version.

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use serde_json::Value;
use tempfile::TempDir;
use tickwire_tests::{
    PUBLISH_KEY, binary,
    cluster::Node,
    command,
    databases::{Database, Kind},
    eventually,
};

const REDB: &str = "state.redb";
/// The file consists mostly of empty pages.
const PACKED_REDB: &str = "state.redb.gz";
const SQL: &str = "dump.sql";
const RDB: &str = "dump.rdb";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StoreKind {
    Embedded,
    Postgres,
    Redis,
}

impl StoreKind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Embedded => "embedded",
            Self::Postgres => "postgres",
            Self::Redis => "redis",
        }
    }
}

pub(super) enum Store {
    Embedded(TempDir),
    Postgres(Database),
    Redis(Database),
}

impl Store {
    pub(super) async fn empty(kind: StoreKind) -> Self {
        match kind {
            StoreKind::Embedded => Self::Embedded(tempfile::tempdir().unwrap()),
            StoreKind::Postgres => Self::Postgres(Database::start(Kind::Postgres).await),
            StoreKind::Redis => Self::Redis(Database::start(Kind::Redis).await),
        }
    }

    pub(super) async fn restore(kind: StoreKind, backup: &Path) -> Self {
        let mut store = Self::empty(kind).await;
        match &mut store {
            Self::Embedded(folder) => {
                let mut packed = GzDecoder::new(File::open(backup.join(PACKED_REDB)).unwrap());
                io::copy(&mut packed, &mut File::create(folder.path().join(REDB)).unwrap()).unwrap();
            }
            Self::Postgres(database) => {
                database.execute(&fs::read_to_string(backup.join(SQL)).unwrap());
            }
            Self::Redis(database) => {
                database.stop();
                fs::copy(backup.join(RDB), database.data.join(RDB)).unwrap();
                // Otherwise Redis ignores the snapshot.
                database.start_again(&["--appendonly", "no"]).await;
            }
        }
        store
    }

    pub(super) async fn back_up(&self, backup: &Path) {
        match self {
            Self::Embedded(folder) => {
                let mut packed = GzEncoder::new(File::create(backup.join(PACKED_REDB)).unwrap(), Compression::best());
                io::copy(&mut File::open(folder.path().join(REDB)).unwrap(), &mut packed).unwrap();
                packed.finish().unwrap();
            }
            Self::Postgres(database) => fs::write(backup.join(SQL), dump(database).await).unwrap(),
            Self::Redis(database) => {
                database.execute("SAVE");
                fs::copy(database.data.join(RDB), backup.join(RDB)).unwrap();
            }
        }
    }

    pub(super) fn settings(&self) -> [String; 2] {
        match self {
            Self::Embedded(folder) => {
                ["store.kind=embedded".to_owned(), format!("store.path={}", folder.path().display())]
            }
            Self::Postgres(database) | Self::Redis(database) => database.settings(),
        }
    }

    /// `tickwire store check` reads every row, also those that no client asks for.
    pub(super) async fn expect_readable(&self) {
        self.run(&["store", "check"]).await;
    }

    /// The format of a store that no node is using.
    pub(super) async fn format(&self) -> Value {
        let status = self.run(&["store", "status", "--offline", "--json"]).await;
        serde_json::from_slice::<Value>(&status).unwrap()["format"].take()
    }

    /// Runs a command of this version on the store, and returns its output.
    async fn run(&self, arguments: &[&str]) -> Vec<u8> {
        let [kind, place] = &self.settings();
        let output = command(binary()).args(arguments).args(["--set", kind, "--set", place]).output().await.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }
}

/// Waits until the store of a running node has a key. The export also makes the node save its open bars.
pub(super) async fn wait_until_saved(node: &Node, key: &str) {
    eventually(&format!("the store has {key}"), async || {
        let request = reqwest::Client::new().get(node.admin_url("/store/export")).bearer_auth(PUBLISH_KEY);
        let export = request.send().await.ok()?.text().await.ok()?;
        export.contains(key).then_some(())
    })
    .await;
}

/// Without the comments, settings and commands of psql, which depend on the version of PostgreSQL.
async fn dump(database: &Database) -> String {
    let output = command("pg_dump").args(["--inserts", "--no-owner", &database.url()]).output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let is_portable = |line: &&str| !["\n", "--", "\\", "SET ", "SELECT "].iter().any(|start| line.starts_with(start));
    String::from_utf8(output.stdout).unwrap().split_inclusive('\n').filter(is_portable).collect()
}
