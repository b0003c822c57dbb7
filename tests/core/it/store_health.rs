//! What operators see of a store that does not work, or works with few rights.

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use serde_json::json;
use tickwire_tests::{
    Process, binary, command,
    databases::{Database, Kind},
    eventually,
};

use crate::store_commands::run;

/// Waits until the health list has this text. The node must be ready all the time.
async fn expect_health(server: &Process, text: &str) {
    eventually(text, async || {
        let (status, checks) = server.admin("/readyz?verbose").await;
        assert_eq!(status, 200, "{checks}");
        checks.contains(text).then_some(())
    })
    .await;
}

async fn expect_failed_check(server: &Process, cause: &str) {
    let (code, output) = run(server, &["check", "--within", "20s"]).await;
    assert!(code == Some(1) && output.contains("the store does not work") && output.contains(cause), "{output}");
}

async fn expect_passed_check(server: &Process) {
    let (code, output) = run(server, &["check", "--within", "20s"]).await;
    assert!(code == Some(0) && output.contains("ok  store"), "{output}");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn check_fails_while_the_store_does_not_work() {
    let mut database = Database::start(Kind::Redis).await;
    let [kind, url] = database.settings();
    database.stop();

    let server = Process::start(&[&kind, &url]).await;
    expect_health(&server, "[-] store: saved values are not loaded").await;
    expect_failed_check(&server, "trades are refused").await;

    database.start_again(&[]).await;
    expect_health(&server, "[+] store ok").await;
    expect_passed_check(&server).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn store_that_refuses_changes_is_reported_before_the_first_quote() {
    let database = Database::start(Kind::Postgres).await;
    let [kind, url] = database.settings();
    Process::start(&[&kind, &url]).await.drain().await;
    database.execute("CREATE ROLE reader LOGIN; GRANT SELECT ON tickwire_state TO reader");
    let server = Process::start(&[&kind, &url.replace("postgres@", "reader@")]).await;
    expect_health(&server, "[-] store: values are not saved").await;
    expect_failed_check(&server, "permission denied for table tickwire_state").await;
    expect_health(&server, "trades are refused").await;
    database.execute("GRANT INSERT, UPDATE, DELETE ON tickwire_state TO reader");
    expect_health(&server, "[+] store ok").await;
    expect_passed_check(&server).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn redis_user_without_the_right_to_info_causes_no_errors() {
    let database = Database::start(Kind::Redis).await;
    database.execute("ACL SETUSER tickwire on >secret ~{tickwire}:* +@all -@dangerous");
    let [kind, url] = database.settings();
    let server = Process::start(&[&kind, &url.replace("//", "//tickwire:secret@")]).await;
    server.publish(json!([{"symbol": "EURUSD", "bid": "1.05"}])).await;
    eventually("the quote is saved, and the status is read", async || {
        let is_saved = server.metric("tickwire_store_saved_total", "").await > 0.0;
        (is_saved && server.metric("tickwire_store_bytes_max", "").await > 0.0).then_some(())
    })
    .await;
    assert_eq!(server.metric("tickwire_store_errors_total", "").await, 0.0);
    expect_passed_check(&server).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn sslrootcert_system_uses_the_authorities_of_the_system_and_checks_the_name() {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(["localhost".to_owned()]).unwrap().signed_by(&key, &authority).unwrap();
    let mut database = Database::start(Kind::Postgres).await;
    database.write_file("authorities.pem", &authority.pem());
    database.write_file("server.crt", &certificate.pem());
    database.write_file("server.key", &key.serialize_pem());
    database.stop();
    database.start_again(&["-c", "ssl=on"]).await;

    let [kind, url] = database.settings();
    let status = async |host: &str| {
        let url = format!("{}?sslrootcert=system", url.replace("127.0.0.1", host));
        let mut tickwire = command(binary());
        tickwire.args(["store", "status", "--offline", "--set", &kind, "--set", &url]);
        let output = tickwire.env("SSL_CERT_FILE", database.data.join("authorities.pem")).output().await.unwrap();
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    };
    let (has_passed, message) = status("localhost").await;
    assert!(has_passed, "{message}");
    let (has_passed, message) = status("127.0.0.1").await;
    assert!(!has_passed && message.contains("not valid for name"), "{message}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL and Redis"]
async fn store_and_cache_work_over_unix_sockets() {
    let postgres = Database::start(Kind::Postgres).await;
    let mut redis = Database::start(Kind::Redis).await;
    let socket = redis.data.join("redis.sock").display().to_string();
    redis.stop();
    redis.start_again(&["--unixsocket", &socket]).await;
    let folder = postgres.execute("SHOW unix_socket_directories");
    let url = format!("store.url=postgres://postgres@/postgres?host={folder}&port={}", postgres.execute("SHOW port"));
    let server = Process::start(&["store.kind=postgres", &url, &format!("store.cache.url=unix://{socket}")]).await;
    server.publish(json!([{"symbol": "EURUSD", "bid": "1.05"}])).await;
    eventually("both have the quote", async || {
        let is_saved = postgres.execute("SELECT count(*) FROM tickwire_state WHERE key = 'quote/EURUSD'") == "1";
        (is_saved && redis.execute("HEXISTS {tickwire}:quotes EURUSD") == "1").then_some(())
    })
    .await;
}
