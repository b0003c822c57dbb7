//! Passwords of databases that change while a node runs.

use std::fs;

use serde_json::json;
use tickwire_tests::{
    Process,
    databases::{Database, Kind},
    eventually,
};

/// `set_password` also ends the connections of the user `node`.
async fn rotate(database: &Database, set_password: impl Fn(&str)) {
    let file = tempfile::NamedTempFile::new().unwrap();
    let url = |password: &str| database.url().replace("postgres@", "").replace("://", &format!("://node:{password}@"));
    set_password("first");
    fs::write(&file, url("first")).unwrap();
    let [kind, _] = database.settings();
    let settings = [&*kind, &format!("store.url_file={}", file.path().display())];
    let mut server = Process::start(&settings).await;
    let is_up = async || (server.metric("tickwire_store_up", "").await == 1.0).then_some(());
    eventually("the store works", is_up).await;

    set_password("second");
    server.publish(json!([{"symbol": "EURUSD", "bid": "2"}])).await;
    let is_refused = async || server.admin("/readyz?verbose").await.1.to_lowercase().contains("password").then_some(());
    eventually("the old password is refused", is_refused).await;
    fs::write(&file, url("second") + "\n").unwrap();
    eventually("the store works again", is_up).await;
    server.drain().await;
    assert_eq!(Process::start(&settings).await.get("/v1/quotes/EURUSD").await.1["bid"], "2");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn new_password_of_postgres_is_read_from_its_file() {
    let mut database = Database::start(Kind::Postgres).await;
    database.execute("CREATE ROLE node SUPERUSER LOGIN");
    database.stop();
    database.write_file("pg_hba.conf", "host all node 127.0.0.1/32 scram-sha-256\nhost all all 127.0.0.1/32 trust\n");
    database.start_again(&[]).await;
    rotate(&database, |password| {
        database.execute(&format!("ALTER ROLE node PASSWORD '{password}'"));
        database.execute("SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_activity WHERE usename = 'node'");
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn new_password_of_redis_is_read_from_its_file() {
    let database = Database::start(Kind::Redis).await;
    rotate(&database, |password| {
        database.execute(&format!("ACL SETUSER node on resetpass >{password} ~* +@all"));
        database.execute("CLIENT KILL USER node");
    })
    .await;
}
