//! Own code in a cluster whose oldest node has version 0.4.0, and none of that code.

use rustix::process::Signal;
use serde_json::{Value, json};
use tickwire_client::{Channel, Client, Event, Options};
use tickwire_testing::{KEY, eventually};
use tickwire_tests::versions;

use crate::folder::{Folder, Process, cluster_settings, free_port};

/// So many topics or symbols that the old node gets some of them.
const MANY: usize = 30;

/// The nodes `old`, `a` and `b`. The last two run an example, with these arguments.
async fn start(folder: &Folder, example: &str, arguments: &[&str]) -> [Process; 3] {
    let seed = free_port();
    folder.configure(&cluster_settings(seed));
    let mut old = folder.command_of(&versions::named("0.4.0").program);
    let old = folder.start(old.arg("serve"), "old", seed).await;
    let new = async |name| {
        let mut command = folder.command();
        command.env("EXAMPLE", example).arg("serve").args(arguments);
        folder.start(&mut command, name, 0).await
    };
    [old, new("a").await, new("b").await]
}

async fn join(node: &Process, topic: &str) -> (Value, Channel) {
    let client = Client::connect(Options::new(&node.http).unwrap()).await.unwrap();
    let (response, channel) = client.join(topic, json!({})).await.unwrap();
    (serde_json::from_slice(response.bytes()).unwrap(), channel)
}

#[tokio::test]
#[ignore = "make test-faults: needs version 0.4.0"]
async fn old_node_has_no_call_and_gets_no_singleton() {
    let folder = Folder::new();
    let [old, a, b] = start(&folder, "orders", &[]).await;
    a.logged("singleton starts").await;
    let results = async || {
        let (_, printed) = folder.run(&["call", "count", "--admin", &b.admin]).await;
        let result = |line: &str| line.split_whitespace().take(2).collect::<Vec<_>>().join(" ");
        printed.lines().skip(1).take(3).map(result).collect::<Vec<_>>()
    };
    eventually("each node has a result", async || results().await == ["a ok", "b ok", "old unknown_call"]).await;
    a.signal(Signal::TERM);
    b.logged("singleton starts").await;
    let log = old.log();
    assert_eq!(log.lines().filter(|line| line.contains(r#""level":"ERROR""#)).count(), 0, "{log}");
}

#[tokio::test]
#[ignore = "make test-faults: needs version 0.4.0"]
async fn broadcasts_and_shared_states_work_beside_an_old_node_and_after_it() {
    let folder = Folder::new();
    let open = r#"--set=channel=[{pattern="floor:*",kind="app",join="anyone",write="anyone"}]"#;
    let [mut old, a, b] = start(&folder, "presence", &[open]).await;
    for floor in 0..MANY {
        let topic = format!("floor:{floor}");
        let (_, mut reader) = join(&b, &topic).await;
        join(&a, &topic).await.1.push("notice", json!({"floor": floor})).await.unwrap();
        // If the broadcast has overtaken the interest of its node, the reader joins again.
        let event = tokio::time::timeout(tickwire_tests::PATIENCE, reader.next()).await.unwrap();
        assert!(matches!(event, Some(Event::Message { .. } | Event::Interrupted(_))), "{event:?}");
    }
    let stranger = Client::connect(Options::new(&old.http).unwrap()).await.unwrap();
    for topic in ["floor:1", "app-state:floor:1"] {
        assert!(stranger.join(topic, json!({})).await.is_err(), "the old node serves {topic}");
    }
    old.signal(Signal::TERM);
    old.child.wait().await.unwrap();
    for floor in 0..MANY {
        assert_eq!(join(&b, &format!("floor:{floor}")).await.0, json!({"notice": {"floor": floor}}));
    }
}

#[tokio::test]
#[ignore = "make test-faults: needs version 0.4.0"]
async fn work_on_quotes_begins_when_the_old_node_hands_its_symbols_over() {
    let folder = Folder::new();
    let [mut old, a, _b] = start(&folder, "aggregator", &[]).await;
    // Another test may have been first.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let http = reqwest::Client::builder().no_proxy().tls_certs_only([]).build().unwrap();
    let quotes: Vec<_> = (0..MANY).map(|number| json!({"symbol": format!("EUR{number}"), "last": "1.5"})).collect();
    let url = format!("{}/v1/quotes", a.http);
    let publish =
        async || http.post(&url).bearer_auth(KEY).json(&quotes).send().await.unwrap().error_for_status().unwrap();
    let results = async || http.get(&url).send().await.unwrap().text().await.unwrap().matches(".FAIR\"").count();
    publish().await;
    eventually("the new nodes have results", async || results().await > 0).await;
    assert!(results().await < MANY, "the old node owns no symbol");
    old.signal(Signal::TERM);
    old.child.wait().await.unwrap();
    publish().await;
    eventually("all symbols have results", async || results().await == MANY).await;
}
