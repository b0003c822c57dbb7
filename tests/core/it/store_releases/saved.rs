//! Tests on copies of the data in `tests/compat/stored`. They need no released binary.

use super::{release::Release, scripts, seen, store::StoreKind, store_contents::Opened, tick_log};

async fn open(release: &Release, kind: StoreKind) -> Opened {
    println!("opening the store of {}", release.name);
    Opened::start(kind, &release.saved(kind.name())).await
}

#[test]
fn each_release_has_saved_data() {
    for release in Release::with_store() {
        let stores = [StoreKind::Embedded, StoreKind::Postgres, StoreKind::Redis].map(StoreKind::name);
        for part in stores.into_iter().chain(release.is_at_least("0.4.0").then_some(tick_log::FOLDER)) {
            let file = release.saved(part).join(seen::FILE);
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
#[ignore = "needs PostgreSQL"]
async fn postgres_table_opens_whole() {
    for release in Release::with_store() {
        open(&release, StoreKind::Postgres).await.expect_all(&release).await;
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn redis_keys_open_whole() {
    for release in Release::with_store() {
        open(&release, StoreKind::Redis).await.expect_all(&release).await;
    }
}
