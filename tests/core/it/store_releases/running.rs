//! Tests in which a released binary writes the data. With `TICKWIRE_STORED_WRITE=VERSION`, they keep that of this release in `tests/compat/stored`.

use std::{
    env, fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use tempfile::TempDir;
use tickwire_tests::{
    folders::copy_folder,
    versions::{named, newest_release},
};

use super::{
    release::Release,
    store::StoreKind,
    store_contents::{self, Opened},
    tick_log,
};

/// A released binary, and the folder for one part of its data.
struct Run {
    program: PathBuf,
    data: TempDir,
    /// The folder in the repository, if the data is kept.
    target: Option<PathBuf>,
    _links: TempDir,
}

impl Run {
    fn new(release: &Release, part: &str) -> Self {
        let is_kept = env::var("TICKWIRE_STORED_WRITE").is_ok_and(|name| name == release.name);
        let target = is_kept.then(|| release.saved(part));
        let links = tempfile::tempdir().unwrap();
        let mut program = named(&release.name).program;
        if is_kept {
            program = with_clock_ahead(&program, links.path());
        }
        Self { program, data: tempfile::tempdir().unwrap(), target, _links: links }
    }

    fn keep_if_asked(self) {
        let Some(target) = &self.target else { return };
        if target.exists() {
            fs::remove_dir_all(target).unwrap();
        }
        copy_folder(self.data.path(), target);
    }
}

/// Uses links, because a script that was just written cannot be run while another thread starts a process.
fn with_clock_ahead(program: &Path, folder: &Path) -> PathBuf {
    let wrapper = folder.join("tickwire");
    symlink(Path::new(env!("CARGO_MANIFEST_DIR")).join("core/it/store_releases/clock-ahead"), &wrapper).unwrap();
    symlink(program, wrapper.with_extension("real")).unwrap();
    wrapper
}

fn last_release() -> Release {
    Release { name: newest_release().name }
}

fn earlier_releases() -> Vec<Release> {
    let mut releases = Release::with_store();
    releases.pop();
    assert!(!releases.is_empty(), "versions.toml lists only one release with a store");
    releases
}

async fn store_opens_whole(release: &Release, kind: StoreKind) {
    let run = Run::new(release, kind.name());
    store_contents::write(release, &run.program, kind, run.data.path()).await;
    Opened::start(kind, run.data.path()).await.expect_all(release).await;
    run.keep_if_asked();
}

async fn tick_log_opens_whole(release: &Release) {
    let run = Run::new(release, tick_log::FOLDER);
    tick_log::write(release, &run.program, run.data.path()).await;
    tick_log::expect(release, run.data.path()).await;
    run.keep_if_asked();
}

#[tokio::test]
#[ignore = "needs the last release"]
async fn last_release_writes_folders_that_open_whole() {
    store_opens_whole(&last_release(), StoreKind::Embedded).await;
    tick_log_opens_whole(&last_release()).await;
}

#[tokio::test]
#[ignore = "needs the last release and PostgreSQL"]
async fn last_release_writes_a_postgres_table_that_opens_whole() {
    store_opens_whole(&last_release(), StoreKind::Postgres).await;
}

#[tokio::test]
#[ignore = "needs the last release and Redis"]
async fn last_release_writes_redis_keys_that_open_whole() {
    store_opens_whole(&last_release(), StoreKind::Redis).await;
}

#[tokio::test]
#[ignore = "make test-faults: needs all releases"]
async fn earlier_releases_write_folders_that_open_whole() {
    for release in earlier_releases() {
        store_opens_whole(&release, StoreKind::Embedded).await;
        if release.is_at_least("0.4.0") {
            tick_log_opens_whole(&release).await;
        }
    }
}

#[tokio::test]
#[ignore = "make test-faults: needs all releases and PostgreSQL"]
async fn earlier_releases_write_postgres_tables_that_open_whole() {
    for release in earlier_releases() {
        store_opens_whole(&release, StoreKind::Postgres).await;
    }
}

#[tokio::test]
#[ignore = "make test-faults: needs all releases and Redis"]
async fn earlier_releases_write_redis_keys_that_open_whole() {
    for release in earlier_releases() {
        store_opens_whole(&release, StoreKind::Redis).await;
    }
}
