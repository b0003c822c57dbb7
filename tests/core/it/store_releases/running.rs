//! Tests in which the binary of the last release writes the data. With `TICKWIRE_STORED_WRITE=VERSION`, they keep that of this release in `tests/compat/stored`.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use tempfile::TempDir;
use tickwire_tests::{folders::copy_folder, versions::newest_release};

use super::{
    delayed, journal, parts,
    release::Release,
    sessions,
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
    links: TempDir,
}

impl Run {
    fn new(release: &Release, part: &str) -> Self {
        let mut run = Self::with_true_clock(release, part);
        if release.is_being_saved() {
            run.program = with_clock_ahead(&run.program, run.links.path());
        }
        run
    }

    /// For data whose times must be in the past. A delayed tick from the future would not become due, and the parts of
    /// a bar are ordered by the times at which their trades were accepted.
    fn with_true_clock(release: &Release, part: &str) -> Self {
        Self {
            program: newest_release().program,
            data: tempfile::tempdir().unwrap(),
            target: release.is_being_saved().then(|| release.saved(part)),
            links: tempfile::tempdir().unwrap(),
        }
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

async fn store_opens_whole(release: &Release, kind: StoreKind) {
    let run = Run::new(release, kind.name());
    store_contents::write(release, &run.program, kind, run.data.path()).await;
    Opened::start(release, kind, run.data.path()).await.expect_all(release).await;
    run.keep_if_asked();

    delayed_copies_open_whole(release, kind).await;
}

async fn delayed_copies_open_whole(release: &Release, kind: StoreKind) {
    let run = Run::with_true_clock(release, &delayed::folder(kind));
    delayed::write(&run.program, kind, run.data.path()).await;
    delayed::expect(kind, run.data.path()).await;
    run.keep_if_asked();
}

async fn journal_opens_whole(release: &Release) {
    let run = Run::new(release, journal::FOLDER);
    journal::write(&run.program, run.data.path()).await;
    journal::expect(release, run.data.path()).await;
    run.keep_if_asked();
}

async fn parts_of_bars_open_whole(release: &Release) {
    let run = Run::with_true_clock(release, parts::FOLDER);
    parts::write(&run.program, run.data.path()).await;
    parts::expect(run.data.path()).await;
    run.keep_if_asked();
}

async fn session_records_open_whole(release: &Release) {
    let run = Run::with_true_clock(release, sessions::FOLDER);
    sessions::write(release, &run.program, run.data.path()).await;
    sessions::expect(run.data.path()).await;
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
#[ignore = "needs the last release"]
async fn last_release_leaves_a_journal_that_opens_whole_after_a_crash() {
    journal_opens_whole(&last_release()).await;
}

#[tokio::test]
#[ignore = "needs the last release"]
async fn last_release_leaves_session_records_that_open_whole_after_a_crash() {
    session_records_open_whole(&last_release()).await;
}

#[tokio::test]
#[ignore = "needs the last release"]
async fn last_release_leaves_parts_of_bars_that_three_nodes_unite() {
    parts_of_bars_open_whole(&last_release()).await;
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
