//! Rooms, states and documents.

use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tickwire_client::{Client, JoinError, Options};
use tickwire_tests::{PUBLISH_KEY, cluster::Node, eventually, soon};
use tickwire_yjs::{Message, SyncMessage};
use tokio_tungstenite::{connect_async, tungstenite::Message as WebSocketMessage};
use yrs::{Doc, GetString as _, Text as _, Transact as _, Update, updates::decoder::Decode as _};

use super::seen;

const TEXT: &str = "text with ümläuts";

/// The reply that a client gets when it joins.
async fn join(node: &Node, topic: &str) -> Value {
    try_join(node, topic).await.unwrap()
}

pub(super) async fn try_join(node: &Node, topic: &str) -> Result<Value, JoinError> {
    let client = Client::connect(Options::new(&format!("ws://{}/socket", node.place.http)).unwrap()).await.unwrap();
    let joined = client.join(topic, json!({})).await;
    client.close().await;
    joined.map(|(reply, _)| serde_json::from_slice(reply.bytes()).unwrap())
}

/// Sends more messages than the room keeps, and returns its history.
pub(super) async fn write_room(node: &Node) -> Value {
    for number in 0..5 {
        let request = reqwest::Client::new().post(node.url("/v1/topics/room:lobby/broadcast")).bearer_auth(PUBLISH_KEY);
        let answer = request.json(&json!({"event": "said", "payload": {"number": number}})).send().await.unwrap();
        assert_eq!(answer.status(), 202);
    }
    eventually("the room has the last three messages", async || {
        let history = join(node, "room:lobby").await["history"].take();
        (history[0]["payload"]["number"] == 2 && history[2]["payload"]["number"] == 4).then_some(history)
    })
    .await
}

pub(super) async fn expect_room(node: &Node, history: &Value) {
    seen::assert_same(&join(node, "room:lobby").await["history"], history);
}

pub(super) async fn write_state(node: &Node) {
    let changes = [
        json!({"put": {"note": {"x": 1, "y": 2}, "gone": 5}}),
        json!({"patch": {"note": {"y": null}}, "drop": ["gone"], "put": {"list": [1, "two"]}}),
    ];
    for change in changes {
        let request = reqwest::Client::new().patch(node.url("/v1/state/board")).bearer_auth(PUBLISH_KEY);
        assert_eq!(request.json(&change).send().await.unwrap().status(), 200);
    }
}

pub(super) async fn expect_state(node: &Node) {
    assert_eq!(join(node, "state:board").await["state"], json!({"note": {"x": 1}, "list": [1, "two"]}));
}

/// Types a text letter by letter, and deletes its beginning.
pub(super) async fn write_document(node: &Node) {
    let document = Doc::new();
    let text = document.get_or_insert_text("text");
    let mut updates = Vec::new();
    for letter in format!("old {TEXT}").chars() {
        let mut edit = document.transact_mut();
        text.push(&mut edit, &letter.to_string());
        updates.push(edit.encode_update_v1());
    }
    updates.push({
        let mut edit = document.transact_mut();
        text.remove_range(&mut edit, 0, 4);
        edit.encode_update_v1()
    });
    let (mut socket, _) = connect_async(document_url(node)).await.unwrap();
    for update in updates {
        socket.send(WebSocketMessage::binary(Message::Sync(SyncMessage::Update(&update)).encode())).await.unwrap();
    }
    eventually("the document has all edits", async || (read_document(node).await == TEXT).then_some(())).await;
}

pub(super) async fn expect_document(node: &Node) {
    assert_eq!(read_document(node).await, TEXT);
}

/// The text that a new client of `y-websocket` gets. The question of the server follows its answer.
async fn read_document(node: &Node) -> String {
    let document = Doc::new();
    let text = document.get_or_insert_text("text");
    let (mut socket, _) = connect_async(document_url(node)).await.unwrap();
    socket.send(WebSocketMessage::binary(Message::Sync(SyncMessage::Step1(&[0])).encode())).await.unwrap();
    loop {
        let bytes = soon("the document", socket.next()).await.unwrap().unwrap().into_data();
        match Message::decode(&bytes).unwrap() {
            Message::Sync(SyncMessage::Step2(update) | SyncMessage::Update(update)) => {
                document.transact_mut().apply_update(Update::decode_v1(update).unwrap()).unwrap();
            }
            Message::Sync(SyncMessage::Step1(_)) => return text.get_string(&document.transact()),
            _ => {}
        }
    }
}

fn document_url(node: &Node) -> String {
    format!("ws://{}/yjs/minutes", node.place.http)
}
