//! The session records of a killed node. Ann has left, whereas Bob and Eve were still connected. The sink `behind` has
//! stopped with Bob's start on its way.

use std::{fs, path::Path, time::Duration};

use serde_json::{Value, json};
use tickwire_client::{Client, Options};
use tickwire_tests::{
    TOKEN_SECRET, binary,
    cluster::{Cluster, Node, Plan},
    command, eventually,
    folders::copy_folder,
};

use super::{receiver::Receiver, release::Release, seen};

pub(super) const FOLDER: &str = "sessions";

const LOG: &str = "records";

/// How often a node saves the list of its open sessions. No setting changes it.
const CHECKPOINT_EVERY: Duration = Duration::from_mins(1);

async fn start(program: &Path, log: &Path, sinks: &[Value]) -> Cluster {
    let path = format!("sessions.path={}", log.display());
    let sinks = format!("sink={}", json!(sinks));
    let plan = Plan { program: program.to_owned(), ..Plan::new(1) };
    Cluster::start(plan.with(&[&path, &sinks, "sessions.keep=3660d", "auth.jwt.entitlements_claim=groups"])).await
}

pub(super) async fn write(release: &Release, program: &Path, folder: &Path) {
    let log = folder.join(LOG);
    let all = Receiver::start().await;
    let behind = Receiver::start().await;
    let mut cluster = start(program, &log, &[all.sink("all", "sessions"), behind.sink("behind", "sessions")]).await;
    let node = &mut cluster.nodes[0];

    connect(node, "ann").await.close().await;
    let mut records = all.take(2).await;
    behind.take(2).await;

    let _bob = connect(node, "bob").await;
    records.extend(all.take(1).await);
    let unconfirmed = behind.next_batch().await.token;
    drop(behind);

    // Only the saved data is worth this wait. It has one open session in the checkpoint, and one after it.
    if release.is_being_saved() {
        tokio::time::sleep(CHECKPOINT_EVERY).await;
        let has_bob = async || fs::read_to_string(log.join("open-sessions.json")).ok()?.contains("bob").then_some(());
        eventually("the checkpoint has the open session", has_bob).await;
    }
    let _eve = connect(node, "eve").await;
    records.extend(all.take(1).await);
    node.kill().await;

    let expected = json!([
        {"user": "ann", "event": "start", "entitlements": "CME,NASDAQ", "protocol": "websocket"},
        {"user": "ann", "event": "end", "reason": "client_close"},
        {"user": "bob", "event": "start"},
        {"user": "eve", "event": "start"},
    ]);
    seen::assert_same(&json!(records), &expected);
    seen::save(folder, &json!({"records": records, "unconfirmed": unconfirmed}));
}

pub(super) async fn expect(folder: &Path) {
    let seen = seen::load(folder);
    let log = tempfile::tempdir().unwrap();
    copy_folder(&folder.join(LOG), log.path());
    let new = Receiver::start().await;
    let behind = Receiver::start().await;
    let cluster = start(&binary(), log.path(), &[new.sink("new", "sessions"), behind.sink("behind", "sessions")]).await;

    // A sink without a cursor gets the records of the release, and then an end for each open session.
    let records = new.take(6).await;
    let (written, ends) = records.split_at(4);
    seen::assert_same(&written.into(), &seen["records"]);
    for start in &written[2..] {
        let end = ends.iter().find(|end| end["id"] == start["id"]).expect("each open session gets an end");
        let mut expected = start.clone();
        expected["event"] = "end".into();
        expected["reason"] = "node_crashed".into();
        seen::assert_same(end, &expected);
        assert!(end["end_us"].as_i64() >= start["start_us"].as_i64(), "{end}");
    }

    let repeated = behind.next_batch().await;
    assert_eq!(repeated.token, seen["unconfirmed"]);
    assert_eq!(repeated.confirm().await, records[2..3]);
    assert_eq!(behind.take(3).await, records[3..]);

    let _joe = connect(&cluster.nodes[0], "joe").await;
    seen::assert_same(&new.take(1).await.into(), &json!([{"user": "joe", "event": "start"}]));
    assert_eq!(cluster.sum("tickwire_sink_lost_total", "").await, 0);
    cluster.assert_no_errors();
}

async fn connect(node: &Node, user: &str) -> Client {
    let mut sign = command(&node.program);
    sign.args(["token", "--sub", user, "--claim", r#"groups=["CME","NASDAQ"]"#]);
    let output = sign.arg(format!("--set=auth.jwt.hs256_secret={TOKEN_SECRET}")).output().await.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let token = String::from_utf8(output.stdout).unwrap().trim().to_owned();
    Client::connect(Options::new(&node.url("")).unwrap().token(Some(token))).await.unwrap()
}
