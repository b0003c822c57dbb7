//! The backups of docs/backups.md, made of real nodes and databases that run, and restored.

use std::{env, fs, path::Path};

use serde_json::json;
use tempfile::TempDir;
use tickwire_tests::{
    PUBLISH_KEY, Process, binary, command,
    databases::{Database, Kind},
    eventually, soon,
};

/// The folder in which the commands run, and their variables.
struct Shell {
    folder: TempDir,
    variables: Vec<(&'static str, String)>,
}

impl Shell {
    fn new(variables: Vec<(&'static str, String)>) -> Self {
        Self { folder: tempfile::tempdir().unwrap(), variables }
    }

    /// Runs the block of commands with this number in a section of the page.
    async fn run(&self, section: &str, block: usize) {
        let page = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/backups.md")).unwrap();
        let text = page.split(&format!("\n## {section}\n")).nth(1).unwrap().split("\n## ").next().unwrap();
        let commands = text.split("```sh\n").nth(block).unwrap().split("```").next().unwrap();
        let mut shell = command("bash");
        let path = format!("{}:{}", binary().parent().unwrap().display(), env::var("PATH").unwrap());
        shell.args(["-ec", commands]).current_dir(&self.folder).env("PATH", path).envs(self.variables.iter().cloned());
        let output = soon(commands, shell.output()).await.unwrap();
        assert!(output.status.success(), "{commands}{}", String::from_utf8_lossy(&output.stderr));
    }
}

async fn start(store: &[String]) -> Process {
    Process::start(&store.iter().map(String::as_str).collect::<Vec<_>>()).await
}

/// Publishes a quote, and waits until the store has it.
async fn publish(node: &Process, bid: &str) {
    let before = node.metric("tickwire_store_saved_total", "").await;
    node.publish(json!([{"symbol": "EURUSD", "bid": bid}])).await;
    eventually("the quote is saved", async || {
        let has_saved = node.metric("tickwire_store_saved_total", "").await > before;
        (has_saved && node.metric("tickwire_store_lag_seconds", "").await == 0.0).then_some(())
    })
    .await;
}

async fn assert_bid(store: &[String], bid: &str) {
    let node = start(store).await;
    assert_eq!(node.get("/v1/quotes/EURUSD").await.1["bid"], bid, "{}", node.log());
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn values_move_from_a_folder_to_postgres() {
    let folder = tempfile::tempdir().unwrap();
    let mut node = start(&["store.kind=embedded".to_owned(), format!("store.path={}", folder.path().display())]).await;
    publish(&node, "1").await;
    let shell = Shell::new(vec![("ADMIN", node.admin.to_string()), ("TICKWIRE_KEY", PUBLISH_KEY.to_owned())]);
    shell.run("Any store", 1).await;
    node.drain().await;
    let database = Database::start(Kind::Postgres).await;
    let config = format!("[store]\nkind = \"postgres\"\nurl = \"{}\"\n", database.url());
    fs::write(shell.folder.path().join("tickwire.toml"), config).unwrap();
    shell.run("Any store", 2).await;
    assert_bid(&database.settings(), "1").await;
}

#[tokio::test]
async fn folder_of_a_running_node_is_copied_and_restored() {
    let folder = tempfile::tempdir().unwrap();
    let store = ["store.kind=embedded".to_owned(), format!("store.path={}", folder.path().display())];
    let mut node = start(&store).await;
    publish(&node, "1").await;
    let variables = vec![("PID", node.id().to_string()), ("FOLDER", folder.path().display().to_string())];
    let shell = Shell::new(variables);
    shell.run("The embedded store", 1).await;
    publish(&node, "2").await;
    node.drain().await;
    shell.run("The embedded store", 2).await;
    assert_bid(&store, "1").await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn postgres_is_dumped_and_restored() {
    let database = Database::start(Kind::Postgres).await;
    let store = database.settings();
    let mut node = start(&store).await;
    publish(&node, "1").await;
    let shell = Shell::new(vec![("URL", database.url())]);
    shell.run("PostgreSQL", 1).await;
    publish(&node, "2").await;
    node.drain().await;
    shell.run("PostgreSQL", 2).await;
    assert_bid(&store, "1").await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn redis_is_copied_and_restored() {
    let mut database = Database::start(Kind::Redis).await;
    let store = database.settings();
    let mut node = start(&store).await;
    publish(&node, "1").await;
    let shell = Shell::new(vec![("URL", database.url())]);
    shell.run("Redis", 1).await;
    publish(&node, "2").await;
    node.drain().await;
    database.stop();
    fs::remove_dir_all(&database.data).unwrap();
    fs::create_dir(&database.data).unwrap();
    fs::copy(shell.folder.path().join("tickwire.rdb"), database.data.join("dump.rdb")).unwrap();
    database.start_again(&["--appendonly", "no"]).await;
    shell.run("Redis", 2).await;
    // From now on, the server starts as usual.
    database.stop();
    database.start_again(&[]).await;
    assert_bid(&store, "1").await;
}
