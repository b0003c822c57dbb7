//! Tests several nodes with real connections: clients must get the same answers from each of them.

use serde_json::{Value, json};
use tickwire_proto::v1::{self as pb, subscribe_response::Message};

use crate::{
    grpc,
    node::{ADMIN, PATIENCE, Socket, TestNode, eventually},
    stream::Events,
};

const CHANNELS: &str = r#"channel=[{pattern="ticker:*",kind="ticker"},{pattern="room:*",kind="room",write="anyone",broadcast=["shout"],history=5}]"#;

/// Starts nodes that find each other by the address of the first one.
pub(crate) async fn nodes(count: usize) -> Vec<TestNode> {
    nodes_with(count, |_| "demo.enabled=false".to_owned()).await
}

/// Starts nodes with settings, one on each line, that depend on their number.
pub(crate) async fn nodes_with(count: usize, setting: impl Fn(usize) -> String) -> Vec<TestNode> {
    let mut nodes: Vec<TestNode> = Vec::new();
    for number in 0..count {
        let seeds: Vec<_> = nodes.first().iter().map(|node| node.addresses.mesh.unwrap().to_string()).collect();
        let sets = [
            CHANNELS.to_owned(),
            "cluster.discovery=static".to_owned(),
            format!("cluster.seeds={}", json!(seeds)),
            "listen.mesh=127.0.0.1:0".to_owned(),
            format!("node.id=n{number}"),
            "drain.delay=0s".to_owned(),
            setting(number),
        ];
        nodes.push(TestNode::start(&Vec::from_iter(sets.iter().flat_map(|set| set.lines()))).await);
    }
    for node in &nodes {
        eventually("the cluster has settled", async || {
            let seen = seen(node).await;
            seen["members"].as_array().unwrap().len() == count && seen["settled"] == true
        })
        .await;
    }
    nodes
}

async fn seen(node: &TestNode) -> Value {
    node.client.get(node.admin("/cluster")).bearer_auth(crate::node::ADMIN).send().await.unwrap().json().await.unwrap()
}

/// The next message of a topic. The owner of a symbol confirms its status to new followers, which can take a while.
async fn next_of(socket: &mut Socket, topic: &str) -> Value {
    loop {
        let message = socket.next().await;
        if message[2] == topic {
            return message;
        }
    }
}

/// Phoenix closes the sockets with an id in the whole cluster. Nodes without the demo endpoint must not obey it, because it needs no key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn demo_disconnect_closes_sockets_on_all_nodes_with_the_demo() {
    let nodes = nodes_with(3, |number| format!("demo.enabled={}", number < 2)).await;
    let mut sockets = Vec::new();
    let token = nodes[2].token("7", &["*"], PATIENCE * 6);
    let mut product = Socket::open(&nodes[2], &format!("&token={token}")).await;
    for node in &nodes[..2] {
        let mut socket = Socket::open(node, "&socket_id=7").await;
        assert_eq!(socket.join("room:a", json!({})).await.0, "ok");
        sockets.push(socket);
    }
    let mut other = Socket::open(&nodes[1], "&socket_id=77").await;
    let answer = nodes[0].client.post(nodes[0].http("/demo/disconnect/?id=users_socket:7")).send().await.unwrap();
    assert_eq!((answer.status().as_u16(), answer.text().await.unwrap().as_str()), (200, r#"{"status":"ok"}"#));
    for socket in &mut sockets {
        assert_eq!(socket.closed().await, (1001, "disconnected".to_owned()));
    }
    assert_eq!(other.join("room:a", json!({})).await.0, "ok");
    assert_eq!(product.join("room:a", json!({})).await.0, "ok");
    for node in nodes {
        node.end().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quotes_and_rooms_are_the_same_on_every_node() {
    let nodes = nodes(3).await;
    let mut sockets = Vec::new();
    for node in &nodes {
        let mut socket = Socket::open(node, "").await;
        // The ticker comes last, because its status may follow its reply at any time.
        for topic in ["room:1", "ticker:EURUSD"] {
            assert_eq!(socket.join(topic, json!({})).await.0, "ok");
        }
        sockets.push(socket);
    }
    for (number, node) in nodes.iter().enumerate() {
        let bid = format!("1.{number}");
        let answer = node.publish(json!({"symbol": "EURUSD", "bid": bid, "ask": "2"})).await;
        assert_eq!(answer["accepted"], 1, "{answer}");
        for socket in &mut sockets {
            loop {
                let message = socket.next().await;
                if message[3] == "update" {
                    assert_eq!((&message[4]["bid"], &message[4]["seq"]), (&json!(bid), &json!(number + 1)));
                    break;
                }
            }
        }
    }
    for (speaker, number) in (0..3).zip([10, 20, 30]) {
        sockets[speaker].send(json!(["1", "2", "room:1", "shout", number])).await;
        let reply = next_of(&mut sockets[speaker], "room:1").await;
        assert_eq!((&reply[3], &reply[4]["status"]), (&json!("phx_reply"), &json!("ok")), "{reply}");
        for (_, socket) in sockets.iter_mut().enumerate().filter(|(index, _)| *index != speaker) {
            assert_eq!(next_of(socket, "room:1").await[4], json!(number));
        }
    }
    let (_, joined) = Socket::open(&nodes[1], "").await.join("room:1", json!({})).await;
    let history: Vec<_> = joined["history"].as_array().unwrap().iter().map(|entry| &entry["payload"]).collect();
    assert_eq!(history, [&json!(10), &json!(20), &json!(30)]);
    for node in nodes {
        node.end().await;
    }
}

/// Tests all ways to read, on owners of symbols and on other nodes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_reads_return_same_data_on_every_node() {
    let nodes = nodes(3).await;
    let symbols: Vec<_> = (0..20).map(|number| format!("SYM{number:02}")).collect();
    let quotes: Vec<_> = symbols.iter().map(|symbol| json!({"symbol": symbol, "bid": "1", "ask": "3"})).collect();
    assert_eq!(nodes[0].publish(json!(quotes)).await["accepted"], 20);
    let topics: Vec<_> = symbols.iter().map(|symbol| format!("ticker:{symbol}")).collect();
    for node in &nodes {
        let (mut listed, mut after) = (Vec::new(), String::new());
        loop {
            let (_, page) = node.get(&format!("/v1/quotes?limit=7&after={after}")).await;
            assert_eq!(page["missing"], Value::Null);
            listed.extend(page["quotes"].as_array().unwrap().iter().map(|quote| quote["symbol"].clone()));
            let Some(next) = page["next"].as_str() else { break };
            after = next.to_owned();
        }
        assert_eq!(json!(listed), json!(symbols));

        let mut events = Events::open(node, &format!("topics={}", topics.join(",")), None).await;
        let mut client = grpc::client(node).await;
        let wish = pb::SubscribeRequest { topics: topics.clone(), max_rate_ms: 0, ..Default::default() };
        let mut updates = client.subscribe(wish).await.unwrap().into_inner();
        for symbol in &symbols {
            let event = events.next().await.unwrap();
            assert_eq!((event.name.as_str(), &event.data["quote"]["symbol"]), ("snapshot", &json!(symbol)));
            let Some(Message::Snapshot(snapshot)) = updates.message().await.unwrap().unwrap().message else {
                panic!("expected a snapshot first")
            };
            assert_eq!(snapshot.quote.unwrap().symbol, *symbol);
            let quote = client
                .get_quote(pb::GetQuoteRequest { symbol: symbol.clone(), ..Default::default() })
                .await
                .unwrap()
                .into_inner();
            assert_eq!((quote.quote.unwrap().bid.as_str(), quote.state.as_str()), ("1", "ok"));
            let path = format!("/v1/bars/{symbol}");
            eventually("it has a bar", async || node.get(&path).await.1["bars"][0]["close"] == "2").await;
        }
        nodes[1].publish(json!({"symbol": "SYM07", "bid": "1", "ask": "3"})).await;
        // An owner may confirm the status of a symbol to a new follower.
        let mut event = events.next().await.unwrap();
        while event.name == "status" && event.data["state"] == "ok" {
            event = events.next().await.unwrap();
        }
        assert_eq!(event.data["symbol"], "SYM07");
        let update = loop {
            match updates.message().await.unwrap().unwrap().message {
                Some(Message::Status(status)) => assert_eq!(status.state, "ok"),
                Some(Message::Update(update)) => break update,
                other => panic!("expected an update after the snapshot: {other:?}"),
            }
        };
        assert_eq!(update.symbol, "SYM07");
    }
    for node in nodes {
        node.end().await;
    }
}

/// The other nodes continue the symbols with the same sequence numbers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn draining_node_hands_over_its_symbols() {
    let mut nodes = nodes(2).await;
    let symbols: Vec<_> = (0..20).map(|number| format!("SYM{number}")).collect();
    let quotes: Vec<_> = symbols.iter().map(|symbol| json!({"symbol": symbol, "bid": "1", "ask": "2"})).collect();
    assert_eq!(nodes[0].publish(json!(quotes)).await["accepted"], 20);
    let going = nodes.remove(0);
    going.stop.request();
    tokio::time::timeout(PATIENCE, going.ended).await.expect("the drain did not end in time").unwrap().unwrap();
    let staying = &nodes[0];
    eventually("the other node has left", async || seen(staying).await["seen"] == 1).await;
    assert_eq!(staying.client.get(staying.admin("/readyz")).send().await.unwrap().status(), 200);
    for symbol in symbols {
        let (status, quote) = staying.get(&format!("/v1/quotes/{symbol}")).await;
        assert_eq!((status, &quote["seq"]), (200, &json!(1)), "{symbol}: {quote}");
        let (_, bars) = staying.get(&format!("/v1/bars/{symbol}")).await;
        assert_eq!((&bars["bars"][0]["count"], &bars["day"]["gap"]), (&json!(1), &json!(false)), "{symbol}: {bars}");
    }
    let refresh = staying.client.post(staying.http("/v1/cache/SYM1/refresh")).bearer_auth(ADMIN).send().await.unwrap();
    assert_eq!(refresh.json::<Value>().await.unwrap()["nodes"].as_array().unwrap().len(), 1);
    nodes.remove(0).end().await;
}
