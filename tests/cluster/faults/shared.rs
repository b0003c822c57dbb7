//! Shared states and documents during faults: every confirmed change stays, and all nodes end equal.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::{SinkExt as _, StreamExt as _, future::join_all};
use serde_json::{Value, json};
use tickwire_tests::{
    PUBLISH_KEY, Signal,
    cluster::{Cluster, Plan},
    eventually,
    network::Network,
    soon,
};
use tickwire_yjs::{Message, SyncMessage};
use tokio_tungstenite::tungstenite::Message as WebSocketMessage;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use yrs::{
    Doc, GetString as _, ReadTxn as _, StateVector, Text as _, Transact as _, Update, updates::decoder::Decode as _,
    updates::encoder::Encode as _,
};

use crate::partition::plan;

const SETTINGS: [&str; 2] = [
    r#"socket=[{path="/socket",y_websocket="/yjs"}]"#,
    r#"channel=[{pattern="state:*",kind="state",write="anyone"},{pattern="doc:*",kind="doc",write="anyone"}]"#,
];

/// Enough to have homes on all nodes.
const TOPICS: usize = 8;

/// Clients that change the same states and documents on all nodes.
struct Editors {
    nodes: Vec<SocketAddr>,
    /// The confirmed keys of each state.
    confirmed: Arc<Mutex<BTreeMap<usize, Vec<String>>>>,
    counts: Arc<Mutex<[Count; TOPICS]>>,
    documents: Vec<Arc<Doc>>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

/// How often the clients of a state have counted up.
#[derive(Debug, Clone, Copy, Default)]
struct Count {
    confirmed: u64,
    /// Changes without an answer, which may have been applied.
    unclear: u64,
}

impl Editors {
    /// Two clients for each topic, which begin at different nodes.
    fn start(nodes: &[SocketAddr]) -> Self {
        let (stop, tasks, confirmed) = (CancellationToken::new(), TaskTracker::new(), Arc::default());
        let (mut documents, counts) = (Vec::new(), Arc::default());
        for client in 0..2 * TOPICS {
            let topic = client % TOPICS;
            let nodes: Vec<_> = nodes.iter().cycle().skip(client / 3).take(nodes.len()).copied().collect();
            tasks.spawn(stop.clone().run_until_cancelled_owned(change_records(
                client,
                topic,
                nodes.clone(),
                Arc::clone(&confirmed),
            )));
            let counting = count_up(topic, nodes.clone(), Arc::clone(&counts));
            tasks.spawn(stop.clone().run_until_cancelled_owned(counting));
            let document = Arc::new(Doc::new());
            documents.push(Arc::clone(&document));
            tasks.spawn(edit(client, topic, nodes, document, stop.clone()));
        }
        Self { nodes: nodes.to_vec(), confirmed, counts, documents, stop, tasks }
    }

    fn confirmed(&self) -> usize {
        self.confirmed.lock().unwrap().values().map(Vec::len).sum()
    }

    /// Ends the changes, and compares all nodes and clients.
    async fn conclude(self, what: &str, was_split: bool) {
        self.stop.cancel();
        let states = async || {
            let mut states = Vec::new();
            for node in &self.nodes {
                for topic in 0..TOPICS {
                    states.push(read(*node, topic).await?);
                }
            }
            Some(states)
        };
        let states = eventually("all nodes have the same states", async || {
            let states = states().await?;
            states.chunks(TOPICS).all(|node| node == &states[..TOPICS]).then_some(states)
        })
        .await;
        let confirmed = std::mem::take(&mut *self.confirmed.lock().unwrap());
        let all: usize = confirmed.values().map(Vec::len).sum();
        let missing: Vec<_> = confirmed
            .iter()
            .flat_map(|(topic, keys)| keys.iter().filter(|key| states[*topic].get(*key).is_none()))
            .collect();
        assert!(missing.is_empty(), "{} of {all} confirmed records are missing: {missing:?}", missing.len());
        let counts = *self.counts.lock().unwrap();
        for (state, Count { confirmed, unclear }) in states.iter().zip(counts).filter(|_| !was_split) {
            let count = state["count"].as_u64().unwrap();
            // Two clients were stopped while they waited.
            let possible = confirmed..=confirmed + unclear + 2;
            assert!(possible.contains(&count), "the count is {count}, and should be in {possible:?}");
        }
        let counted: u64 = counts.iter().map(|count| count.confirmed).sum();
        let text = |document: &Doc| document.get_or_insert_text("text").get_string(&document.transact());
        eventually("all clients have the same texts", async || {
            let texts: Vec<_> = self.documents.iter().map(|document| text(document)).collect();
            texts.chunks(TOPICS).all(|clients| clients == &texts[..TOPICS]).then_some(())
        })
        .await;
        let mut words = 0;
        for (client, document) in self.documents.iter().enumerate() {
            let text = text(document);
            let own: Vec<_> = text
                .split(' ')
                .filter_map(|word| word.strip_prefix(&format!("{client}:"))?.parse::<usize>().ok())
                .collect();
            let mut sorted = own.clone();
            sorted.sort_unstable();
            assert_eq!(sorted, (0..own.len()).collect::<Vec<_>>(), "words of client {client} are missing or doubled");
            words += own.len();
        }
        println!("{what}: {all} confirmed records, {counted} steps of counters and {words} words, none missing");
        self.tasks.close();
    }
}

async fn read(node: SocketAddr, topic: usize) -> Option<Value> {
    let request = reqwest::Client::new().get(format!("http://{node}/v1/state/{topic}")).bearer_auth(PUBLISH_KEY);
    Some(request.send().await.ok()?.json::<Value>().await.ok()?.get_mut("state")?.take())
}

/// The state that a starting node shows its first client.
async fn first_answer(node: SocketAddr) -> Value {
    loop {
        match read(node, 0).await {
            Some(state) => return state,
            None => tokio::time::sleep(Duration::from_millis(5)).await,
        }
    }
}

/// Creates records one after the other. A change without an answer is repeated with the same id, at another node. The condition would fail if a change was
/// applied twice.
async fn change_records(
    client: usize,
    topic: usize,
    nodes: Vec<SocketAddr>,
    confirmed: Arc<Mutex<BTreeMap<usize, Vec<String>>>>,
) {
    let http = reqwest::Client::builder().timeout(Duration::from_secs(12)).build().unwrap();
    let mut nodes = nodes.iter().cycle();
    let mut node = nodes.next().unwrap();
    for number in 0.. {
        let key = format!("{client}-{number}");
        let change = json!({"put": {&key: {"x": number}}, "if": {&key: 0}, "id": key});
        loop {
            let url = format!("http://{node}/v1/state/{topic}");
            match http.patch(url).bearer_auth(PUBLISH_KEY).json(&change).send().await {
                Ok(answer) if answer.status().is_success() => break,
                Ok(answer) if answer.status() == 409 => panic!("applied twice: {}", answer.text().await.unwrap()),
                _ => node = nodes.next().unwrap(),
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        confirmed.lock().unwrap().entry(topic).or_default().push(key);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Counts up a number that other clients change too. If a change was accepted although another one came first, the number would be too low.
async fn count_up(topic: usize, nodes: Vec<SocketAddr>, counts: Arc<Mutex<[Count; TOPICS]>>) {
    let http = reqwest::Client::builder().timeout(Duration::from_secs(12)).build().unwrap();
    let mut nodes = nodes.iter().cycle();
    let mut node = nodes.next().unwrap();
    let (mut count, mut epoch, mut seq, mut is_unclear) = (0, None, 0, false);
    let mut id = fastrand::u64(..);
    loop {
        let change = json!({"put": {"count": count + 1}, "if": {"count": seq}, "epoch": epoch, "id": id.to_string()});
        let url = format!("http://{node}/v1/state/{topic}");
        let answer = http.patch(url).bearer_auth(PUBLISH_KEY).json(&change).send().await;
        let (status, answer) = match answer {
            Ok(answer) => (answer.status().as_u16(), answer.json().await.unwrap_or(Value::Null)),
            Err(_) => (0, Value::Null),
        };
        match (status, answer["seq"].as_u64()) {
            (200, Some(position)) => {
                counts.lock().unwrap()[topic].confirmed += 1;
                (count, seq) = (count + 1, position);
            }
            (409, Some(position)) => {
                counts.lock().unwrap()[topic].unclear += u64::from(is_unclear);
                (count, seq) = (answer["record"].as_u64().unwrap_or(0), position);
            }
            _ => {
                is_unclear = true;
                node = nodes.next().unwrap();
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        }
        epoch = answer["epoch"].as_str().map(str::to_owned);
        (id, is_unclear) = (fastrand::u64(..), false);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Writes words into a document, like an editor with `y-websocket`. Without a connection it continues, and synchronises later.
async fn edit(client: usize, topic: usize, nodes: Vec<SocketAddr>, document: Arc<Doc>, stop: CancellationToken) {
    let text = document.get_or_insert_text("text");
    let mut number = 0;
    for node in nodes.iter().cycle() {
        let url = format!("ws://{node}/yjs/{topic}");
        let connecting = tokio::time::timeout(Duration::from_secs(2), tokio_tungstenite::connect_async(url));
        let Ok(Ok((mut socket, _))) = connecting.await else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let known = document.transact().state_vector().encode_v1();
        let question = Message::Sync(SyncMessage::Step1(&known)).encode();
        let mut is_open = socket.send(WebSocketMessage::binary(question)).await.is_ok();
        while is_open {
            let answer = tokio::select! {
                // `y-websocket` reconnects after 30 seconds without a message. Faults in tests are shorter.
                received = tokio::time::timeout(Duration::from_secs(5), socket.next()) => match received {
                    Ok(Some(Ok(WebSocketMessage::Binary(bytes)))) => receive(&document, &bytes),
                    Ok(Some(Ok(_))) => None,
                    _ => break,
                },
                () = tokio::time::sleep(Duration::from_millis(50)), if !stop.is_cancelled() => {
                    let mut change = document.transact_mut();
                    let at = fastrand::u32(0..=text.len(&change));
                    let at = if at == 0 { 0 } else { text.len(&change) };
                    text.insert(&mut change, at, &format!(" {client}:{number} "));
                    number += 1;
                    let update = change.encode_update_v1();
                    Some(Message::Sync(SyncMessage::Update(&update)).encode())
                }
            };
            if let Some(answer) = answer {
                is_open = socket.send(WebSocketMessage::binary(answer)).await.is_ok();
            }
        }
    }
}

/// Returns the answer to a message of the server.
fn receive(document: &Doc, bytes: &[u8]) -> Option<Vec<u8>> {
    match Message::decode(bytes).unwrap() {
        Message::Sync(SyncMessage::Step1(known)) => {
            let missing = document.transact().encode_diff_v1(&StateVector::decode_v1(known).unwrap());
            Some(Message::Sync(SyncMessage::Step2(&missing)).encode())
        }
        Message::Sync(SyncMessage::Step2(update) | SyncMessage::Update(update)) => {
            document.transact_mut().apply_update(Update::decode_v1(update).unwrap()).unwrap();
            None
        }
        _ => None,
    }
}

/// Waits until more changes are confirmed, so that the cluster works again.
async fn progress(editors: &Editors) {
    let before = editors.confirmed();
    eventually("changes are confirmed", async || (editors.confirmed() > before + 100).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn confirmed_changes_survive_killed_and_frozen_nodes() {
    let mut cluster = Cluster::start(Plan::new(3).with(&SETTINGS)).await;
    let nodes: Vec<_> = cluster.nodes.iter().map(|node| node.place.http).collect();
    let editors = Editors::start(&nodes);
    progress(&editors).await;
    cluster.nodes[2].kill().await;
    progress(&editors).await;
    let (state, _) = tokio::join!(first_answer(nodes[2]), cluster.start_again(2));
    assert_ne!(state["count"], Value::Null, "a node that starts shows an empty state");
    cluster.agree().await;
    progress(&editors).await;
    cluster.nodes[1].signal(Signal::STOP);
    tokio::time::sleep(Duration::from_secs(5)).await;
    progress(&editors).await;
    cluster.nodes[1].signal(Signal::CONT);
    cluster.agree().await;
    progress(&editors).await;
    editors.conclude("kill -9, and SIGSTOP for 5 s", false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_restart_loses_no_change() {
    let mut cluster = Cluster::start(Plan::new(3).with(&SETTINGS)).await;
    let nodes: Vec<_> = cluster.nodes.iter().map(|node| node.place.http).collect();
    let editors = Editors::start(&nodes);
    for node in 0..3 {
        progress(&editors).await;
        cluster.nodes[node].drain().await;
        cluster.start_again(node).await;
        cluster.agree().await;
    }
    progress(&editors).await;
    editors.conclude("rolling restart", false).await;
}

/// A Phoenix client that counts up a record of its own copy, with the position of its last reply or event. Returns the number of its confirmed steps.
async fn count_in_own_copy(node: SocketAddr, topic: &str, params: Value, attempts: usize) -> u64 {
    let url = format!("ws://{node}/socket/websocket?vsn=2.0.0");
    let (mut socket, _) = tokio_tungstenite::connect_async(url).await.unwrap();
    let mut request = json!(["1", "join", topic, "phx_join", params]);
    let mut count = 0;
    let mut seen = 0;
    let mut confirmed = 0;
    for _ in 0..=attempts {
        socket.send(WebSocketMessage::text(request.to_string())).await.unwrap();
        let reply = loop {
            let text = soon("a message", socket.next()).await.unwrap().unwrap().into_text().unwrap();
            let message: Value = serde_json::from_str(&text).unwrap();
            let is_join = message[1] == "join";
            if message[3] == "phx_reply" && !is_join {
                break message[4].clone();
            }
            let (change, records) = if is_join { (&message[4]["response"], "state") } else { (&message[4], "put") };
            count = change[records]["count"].as_u64().unwrap_or(count);
            seen = change["seq"].as_u64().unwrap();
            if is_join {
                break json!({"response": {"seq": seen}});
            }
        };
        let seq = reply["response"]["seq"].as_u64().unwrap();
        assert!(seq <= seen, "{topic}: {reply} precedes its event; the last one had the position {seen}");
        confirmed += u64::from(reply["status"] == "ok");
        request = json!(["1", "change", topic, "change", {"put": {"count": count + 1}, "if": {"count": seq}}]);
    }
    confirmed
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conditions_with_the_position_of_a_reply_lose_no_update() {
    let channels = r#"channel=[{pattern="state:1",kind="state",write="anyone",tick="30ms"},{pattern="state:2",kind="state",write="anyone",tick="60s"},{pattern="state:*",kind="state",write="anyone"}]"#;
    for size in [1, 3] {
        let cluster = Cluster::start(Plan::new(size).with(&[channels])).await;
        let nodes: Vec<_> = cluster.nodes.iter().map(|node| node.place.http).collect();
        let cases = [(0, json!({}), 20), (1, json!({}), 20), (2, json!({}), 2), (3, json!({"max_rate": "60s"}), 20)];
        for (number, params, attempts) in cases {
            let topic = format!("state:{number}");
            let client = |node: &SocketAddr| count_in_own_copy(*node, &topic, params.clone(), attempts);
            let confirmed: u64 = join_all(nodes.iter().cycle().take(3).map(client)).await.into_iter().sum();
            let has_all = async || (read(nodes[0], number).await?["count"] == confirmed).then_some(());
            eventually("the count has all confirmed steps", has_all).await;
        }
    }
}

/// Creates a record, in a change that can be repeated. Returns the status and the answer.
async fn create(http: &reqwest::Client, node: SocketAddr, number: u64) -> (u16, Value) {
    let key = number.to_string();
    let request = http.patch(format!("http://{node}/v1/state/0")).bearer_auth(PUBLISH_KEY);
    let answer = request.json(&json!({"put": {&key: 1}, "if": {&key: 0}, "id": key})).send().await.unwrap();
    (answer.status().as_u16(), answer.json().await.unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_change_is_no_conflict_after_restarts_from_a_store() {
    // More than the store has ids for.
    const CHANGES: u64 = 80;
    let folder = tempfile::tempdir().unwrap();
    let path = |node: usize| format!("store.path={}", folder.path().join(node.to_string()).display());
    let sets_of_each = (0..2).map(|node| vec!["store.kind=embedded".to_owned(), path(node)]).collect();
    let mut cluster = Cluster::start(Plan { sets_of_each, ..Plan::new(2).with(&SETTINGS) }).await;
    let node = cluster.nodes[0].place.http;
    let http = reqwest::Client::builder().pool_max_idle_per_host(0).build().unwrap();
    let mut positions = Vec::new();
    for number in 0..CHANGES {
        let (status, answer) = create(&http, node, number).await;
        assert_eq!(status, 200, "{answer}");
        positions.push(answer["seq"].clone());
    }
    // One of the two is the home. Each gets the older ids from the other.
    for restarted in 0..2 {
        cluster.nodes[restarted].drain().await;
        cluster.start_again(restarted).await;
        cluster.agree().await;
        let (status, answer) = create(&http, node, 0).await;
        assert_eq!((status, &answer["seq"]), (200, &positions[0]), "{answer}");
    }
    cluster.nodes[1].drain().await;
    cluster.nodes[0].drain().await;
    cluster.start_all_again().await;
    let (status, answer) = create(&http, node, CHANGES - 1).await;
    assert_eq!((status, Some(&answer["seq"])), (200, positions.last()), "{answer}");
    let (status, answer) = create(&http, node, 1).await;
    assert_eq!((status, &answer["code"], &answer["record"]), (409, &json!("outcome_unknown"), &json!(1)), "{answer}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replayed_answer_has_the_position_of_its_own_change() {
    let cluster = Cluster::start(Plan::new(1).with(&SETTINGS)).await;
    let url = cluster.nodes[0].url("/v1/state/0");
    let mut positions = Vec::new();
    for key in ["first", "second", "third", "second"] {
        let request = reqwest::Client::new().patch(&url).bearer_auth(PUBLISH_KEY).header("idempotency-key", key);
        let answer = request.json(&json!({"put": {"name": key}})).send().await.unwrap();
        positions.push(answer.json::<Value>().await.unwrap()["seq"].take());
    }
    assert_eq!(positions, [1, 2, 3, 2]);
}

#[test]
#[ignore = "needs root"]
fn both_sides_of_a_partition_keep_their_changes() {
    Network::run("both_sides_of_a_partition_keep_their_changes", 3, async |network| {
        let cluster = Cluster::start(Plan { balancer: None, ..plan(&network, 3) }.with(&SETTINGS)).await;
        let nodes: Vec<_> = cluster.nodes.iter().map(|node| node.place.http).collect();
        let editors = Editors::start(&nodes);
        progress(&editors).await;
        network.split(&[2]);
        tokio::time::sleep(Duration::from_secs(8)).await;
        progress(&editors).await;
        network.heal();
        cluster.agree().await;
        progress(&editors).await;
        editors.conclude("partition 2/1", true).await;
    });
}
