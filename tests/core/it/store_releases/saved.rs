//! Tests on copies of the data in `tests/compat/stored`. They need no released binary.

use super::{
    delayed, journal, parts, release::Release, scripts, seen, sessions, store::StoreKind, store_contents::Opened,
    tick_log,
};

async fn open(release: &Release, kind: StoreKind) -> Opened {
    println!("opening the store of {}", release.name);
    Opened::start(release, kind, &release.saved(kind.name())).await
}

async fn expect_delayed_copies(kind: StoreKind) {
    for release in Release::since("0.6.0") {
        println!("opening the delayed copies of {}", release.name);
        delayed::expect(kind, &release.saved(&delayed::folder(kind))).await;
    }
}

#[test]
fn each_release_has_saved_data() {
    for release in Release::with_store() {
        let stores = [StoreKind::Embedded, StoreKind::Postgres, StoreKind::Redis];
        let mut folders = Vec::from(stores.map(|kind| release.saved(kind.name())));
        if release.is_at_least("0.4.0") {
            folders.push(release.saved(tick_log::FOLDER));
        }
        if release.is_at_least("0.6.0") {
            folders.extend([journal::FOLDER, sessions::FOLDER].map(|part| release.saved(part)));
            folders.extend(stores.map(|kind| release.saved(&delayed::folder(kind))));
        }
        if release.is_at_least("0.7.0") {
            folders.push(release.saved(parts::FOLDER));
        }

        for folder in folders {
            let file = folder.join(seen::FILE);
            assert!(
                file.is_file(),
                "{} is missing; tests/compat/README.md has the command that writes it",
                file.display()
            );
        }
    }
}

#[tokio::test]
async fn folder_opens_whole() {
    for release in Release::with_store() {
        open(&release, StoreKind::Embedded).await.expect_values(&release).await;
    }
}

#[tokio::test]
async fn site_starts_without_the_core_and_delivers_its_queue_once() {
    for release in Release::since("0.4.0") {
        open(&release, StoreKind::Embedded).await.expect_site(&release).await;
    }
}

#[tokio::test]
async fn scripts_run_in_the_core_and_at_the_site() {
    if !scripts::can_run().await {
        println!("skipped: scripts_run_in_the_core_and_at_the_site: the binary lacks the feature logic");
        return;
    }
    for release in Release::since("0.4.0") {
        open(&release, StoreKind::Embedded).await.expect_scripts().await;
    }
}

#[tokio::test]
async fn tick_log_opens_whole_and_sinks_continue_at_their_cursors() {
    for release in Release::since("0.4.0") {
        tick_log::expect(&release, &release.saved(tick_log::FOLDER)).await;
    }
}

#[tokio::test]
async fn unfolded_journal_is_replayed_and_folded() {
    for release in Release::since("0.6.0") {
        journal::expect(&release, &release.saved(journal::FOLDER)).await;
    }
}

#[tokio::test]
async fn three_nodes_unite_the_parts_of_their_bars() {
    for release in Release::since("0.7.0") {
        parts::expect(&release.saved(parts::FOLDER)).await;
    }
}

#[tokio::test]
async fn delayed_copies_continue_at_their_cursor() {
    expect_delayed_copies(StoreKind::Embedded).await;
}

#[tokio::test]
async fn session_records_reach_their_sinks_and_open_sessions_end() {
    for release in Release::since("0.6.0") {
        sessions::expect(&release.saved(sessions::FOLDER)).await;
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn postgres_table_opens_whole() {
    for release in Release::with_store() {
        open(&release, StoreKind::Postgres).await.expect_all(&release).await;
    }
    expect_delayed_copies(StoreKind::Postgres).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn redis_keys_open_whole() {
    for release in Release::with_store() {
        open(&release, StoreKind::Redis).await.expect_all(&release).await;
    }
    expect_delayed_copies(StoreKind::Redis).await;
}
