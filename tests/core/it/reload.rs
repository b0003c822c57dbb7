//! SIGHUP reloads the configuration of a running server without disturbing connected clients.

use std::{fs, path::PathBuf};

use serde_json::json;
use tempfile::TempDir;
use tickwire_client::wire::Body;
use tickwire_tests::{
    PUBLISH_KEY, Process, Signal, eventually,
    socket::{Socket, json as text},
};

const KEY: &str = "an-api-key-of-the-file-of-this-test";

/// A server with a configuration file that a test rewrites.
struct Reloaded {
    server: Process,
    file: PathBuf,
    _directory: TempDir,
    /// The number of reload requests.
    requests: f64,
}

impl Reloaded {
    async fn start(text: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("tickwire.toml");
        fs::write(&file, text).unwrap();
        let server = Process::start_file(&file, &["drain.spread=0s"]).await;
        Self { server, file, _directory: directory, requests: 0.0 }
    }

    /// Rewrites the file, sends SIGHUP, and waits until the configuration is applied or refused.
    async fn reload(&mut self, text: &str, outcome: &str) {
        fs::write(&self.file, text).unwrap();
        self.server.signal(Signal::HUP);
        self.requests += 1.0;
        eventually("the reload is done", async || {
            let count = |outcome| self.server.metric("tickwire_config_reloads_total", outcome);
            let sum = count("outcome=\"ok\"").await + count("outcome=\"refused\"").await;
            (sum >= self.requests).then_some(())
        })
        .await;
        let last = self.server.metric("tickwire_config_last_reload_successful", "").await;
        assert!((last > 0.5) == (outcome == "ok"), "{}", self.server.log());
    }

    async fn upgrade_status(&self, path: &str, origin: &str) -> u16 {
        let request = self.server.client.get(self.server.url(path));
        let request = request
            .header("origin", origin)
            .header("connection", "upgrade")
            .header("upgrade", "websocket")
            .header("sec-websocket-version", "13")
            .header("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==");
        request.send().await.unwrap().status().as_u16()
    }

    async fn publish_status(&self, key: &str) -> u16 {
        let request = self.server.client.post(self.server.url("/v1/quotes")).bearer_auth(key);
        request.json(&json!({"symbol": "ACME", "bid": "1.5"})).send().await.unwrap().status().as_u16()
    }
}

fn file(rest: &str) -> String {
    format!("[[auth.key]]\nname = \"tests\"\nsecret = \"{PUBLISH_KEY}\"\nscopes = [\"publish\", \"admin\"]\n{rest}")
}

#[tokio::test]
async fn reload_changes_channels_mounts_keys_and_origins_without_closing_sockets() {
    let mut node = Reloaded::start(&file("")).await;
    let mut before = Socket::open(&node.server).await;
    before.join("ticker:ACME", &json!({})).await.unwrap();
    assert_eq!(before.join("desk:1", &json!({})).await.unwrap_err(), json!({"reason": "unmatched topic"}));
    assert_eq!(node.upgrade_status("/socket/websocket", "https://app.example").await, 403);
    assert_eq!(node.upgrade_status("/other/websocket", "https://app.example").await, 404);
    assert_eq!(node.publish_status(KEY).await, 401);

    let changed = format!(
        "[[auth.key]]\nname = \"other\"\nsecret = \"{KEY}\"\nscopes = [\"publish\", \"admin\"]\n\
         [limits]\nbody_bytes = 2000\n\
         [[channel]]\npattern = \"ticker:*\"\nkind = \"ticker\"\n[[channel]]\npattern = \"desk:*\"\nkind = \"room\"\n\
         [[socket]]\npath = \"/socket\"\nmax_channels = 1\norigins = [\"https://app.example\"]\n\
         [[socket]]\npath = \"/other\"\norigins = \"any\"\n[log]\nlevel = \"debug\"\n"
    );
    node.reload(&changed, "ok").await;
    // Connected clients stay connected, get updates, and may join topics of the new configuration.
    before.join("desk:1", &json!({})).await.unwrap();
    assert_eq!(node.publish_status(PUBLISH_KEY).await, 401);
    assert_eq!(node.publish_status(KEY).await, 202);
    let Body::Event { event, payload } = before.next().await.unwrap().body else { panic!("not an update") };
    assert!(event == "update" && String::from_utf8_lossy(&text(&payload)).contains("\"bid\":\"1.5\""));
    // The new rules apply to new connections.
    assert_eq!(node.upgrade_status("/socket/websocket", "https://app.example").await, 101);
    assert_eq!(node.upgrade_status("/other/websocket", "https://elsewhere.example").await, 101);
    let mut after = Socket::open(&node.server).await;
    after.join("ticker:ACME", &json!({})).await.unwrap();
    assert_eq!(after.join("ticker:B", &json!({})).await.unwrap_err(), json!({"reason": "too many channels joined"}));
    let big = node.server.client.post(node.server.url("/v1/quotes")).bearer_auth(KEY).body(vec![b' '; 3000]);
    assert_eq!(big.header("content-type", "application/json").send().await.unwrap().status(), 413);
    let log = node.server.log();
    assert!(log.contains("log.level: \\\"info\\\" -> \\\"debug\\\""), "{log}");
    assert!(!log.contains(KEY) && !log.contains(PUBLISH_KEY), "a secret is in the log");
}

#[tokio::test]
async fn invalid_file_is_refused_with_reason() {
    let mut node = Reloaded::start(&file("")).await;
    let mut socket = Socket::open(&node.server).await;
    node.reload(&file("[[channel]]\npattern = \"desk:*\"\nkind = \"rom\"\n[log]\nlevl = \"debug\"\n"), "refused").await;
    let log = node.server.log();
    for expected in
        ["cannot reload the configuration; the old one stays in force", "did you mean log.level?", "is not one of"]
    {
        assert!(log.contains(expected), "{expected}: {log}");
    }
    socket.join("ticker:ACME", &json!({})).await.unwrap();
    fs::remove_file(&node.file).unwrap();
    node.server.signal(Signal::HUP);
    eventually("a missing file is refused", async || {
        (node.server.metric("tickwire_config_reloads_total", "outcome=\"refused\"").await >= 2.0).then_some(())
    })
    .await;
    node.requests += 1.0;
    node.reload(&file("[market]\nring = 100\n[log]\nlevel = \"debug\"\n"), "ok").await;
    let log = node.server.log();
    assert!(log.contains("these changes need a restart") && log.contains("market.ring: 512 -> 100"), "{log}");
}

#[tokio::test]
async fn reload_adds_and_removes_feeds_without_restarting_others() {
    let feed = |name: &str, seed: u32| {
        format!("[[feed]]\nkind = \"simulated\"\nname = \"{name}\"\nseed = {seed}\nrate = 50\ncount = 3\n")
    };
    let mut node = Reloaded::start(&file(&(feed("stays", 1) + &feed("goes", 2)))).await;
    let names = async |node: &Reloaded| -> Vec<String> {
        let cluster: serde_json::Value = serde_json::from_str(&node.server.admin("/cluster").await.1).unwrap();
        cluster["feeds"].as_array().unwrap().iter().map(|feed| feed["name"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(names(&node).await, ["stays", "goes"]);
    let ingested = async |node: &Reloaded| node.server.metric("tickwire_quotes_ingested_total", "").await;
    node.reload(&file(&(feed("stays", 1) + &feed("comes", 3))), "ok").await;
    assert_eq!(names(&node).await, ["stays", "comes"]);
    let so_far = ingested(&node).await;
    eventually("the remaining feed still publishes", async || (ingested(&node).await > so_far + 20.0).then_some(()))
        .await;
    node.reload(&file(""), "ok").await;
    assert!(names(&node).await.is_empty());
    assert_eq!(node.server.admin("/readyz").await.0, 200);
}

/// The pipe is empty after the first reading, and an empty configuration would allow anonymous clients.
#[tokio::test]
async fn configuration_from_a_pipe_stays_in_force_after_sighup() {
    let directory = tempfile::tempdir().unwrap();
    let pipe = directory.path().join("pipe");
    assert!(tickwire_tests::command("mkfifo").arg(&pipe).status().await.unwrap().success());
    let write = tokio::task::spawn_blocking({
        let pipe = pipe.clone();
        move || fs::write(pipe, "auth.anonymous.read = false")
    });
    let server = Process::start_file(&pipe, &[]).await;
    write.await.unwrap().unwrap();
    server.signal(Signal::HUP);
    eventually("the reload is refused", async || {
        server.log().contains("is a pipe, so it cannot be read again").then_some(())
    })
    .await;
    assert_eq!(server.get("/v1/quotes").await.0, 401);
}

#[tokio::test]
async fn empty_file_causes_a_warning() {
    let log = Reloaded::start("").await.server.log();
    assert!(log.contains("tickwire.toml is empty"), "{log}");
}

#[tokio::test]
async fn removing_the_secret_of_tokens_does_not_publish_the_prices() {
    let mut node = Reloaded::start(&file(
        "[auth.jwt]
hs256_secret = 'a-leaked-secret-of-thirty-two-bytes'",
    ))
    .await;
    for (text, status) in [
        ("", 401),
        ("", 401),
        (
            "[auth.anonymous]
read = true",
            200,
        ),
    ] {
        node.reload(&file(text), "ok").await;
        assert_eq!(node.server.get("/v1/quotes").await.0, status);
    }
}
