//! Scripts with their versions and shares.

use serde_json::{Value, json};
use tickwire_tests::{PUBLISH_KEY, binary, cluster::Node, command, eventually};

use super::{seen, topics};

/// A busy machine must not fail a call.
pub(super) const LONG_CALL_TIME: &str = "logic.call_time=1s";

/// A state, because sites have no rooms.
pub(super) const GUARDED: &str = "state:guarded";

pub(super) fn channel() -> Value {
    json!({"pattern": GUARDED, "kind": "state", "join": "anyone", "logic": "door"})
}

/// Whether the binary under test has the feature `logic`.
pub(super) async fn can_run() -> bool {
    let output = command(binary()).args(["logic", "test", "/dev/null"]).output().await.unwrap();
    !String::from_utf8_lossy(&output.stderr).contains("this build cannot run scripts")
}

/// Pushes two versions of two scripts, and returns their list.
pub(super) async fn write(node: &Node) -> Value {
    post(node, "/logic/door", source(1)).await;
    post(node, "/logic/door", source(2)).await;
    post(node, "/logic/trial", source(3)).await;
    post(node, "/logic/trial?share=5%25", source(4)).await;
    let versions = list(node).await;
    assert_eq!(versions.as_array().unwrap().len(), 4);
    versions
}

pub(super) async fn expect(node: &Node, versions: &Value) {
    seen::eventually_same(async || list(node).await, versions).await;
    expect_current_version(node).await;
    // The file of the version before was stored too.
    post(node, "/logic/door/back", String::new()).await;
    expect_version(node, 1).await;
}

pub(super) async fn expect_current_version(node: &Node) {
    expect_version(node, 2).await;
}

async fn expect_version(node: &Node, number: u32) {
    eventually(&format!("version {number} of the guard answers at {}", node.name), async || {
        topics::try_join(node, GUARDED).await.ok().filter(|reply| reply["logic"]["number"] == number)
    })
    .await;
}

fn source(number: u32) -> String {
    format!("return {{ edge = true, join = function() return true, {{ number = {number} }} end }}")
}

async fn list(node: &Node) -> Value {
    node.admin("/logic").await.unwrap_or_default()["versions"].take()
}

async fn post(node: &Node, path: &str, body: String) {
    let request = reqwest::Client::new().post(node.admin_url(path)).bearer_auth(PUBLISH_KEY);
    let answer = request.body(body).send().await.unwrap();
    assert!(answer.status().is_success(), "{path}: {}", answer.text().await.unwrap());
}
