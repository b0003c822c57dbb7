//! An example as real processes: its commands, its signals, and a stock client.

use rustix::process::Signal;
use serde_json::json;
use tickwire_client::{Client, Options};
use tickwire_examples::{orders, presence};
use tickwire_testing::{eventually, start_with};
use tokio::process::Command;

use crate::folder::{Folder, cluster_settings, free_port};

#[tokio::test]
async fn config_check_names_the_line_of_a_wrong_own_setting() {
    let folder = Folder::new();
    for (line, expected) in [
        ("amount_mx = 5", "tickwire.toml:2:1: app.amount_mx: unknown key; did you mean app.amount_max?"),
        ("sum_every = 'often'", r#"tickwire.toml:2:13: app.sum_every: "often" is not a duration"#),
    ] {
        folder.configure(&format!("[app]\n{line}\n"));
        let (code, printed) = folder.run(&["config", "check"]).await;
        assert!(code == Some(2) && printed.contains(expected), "{printed}");
    }
    folder.configure("[app]\namount_max = 5\n");
    assert!(folder.run(&["config", "print"]).await.1.contains("[app]\namount_max = 5"));
    assert!(folder.run(&["version"]).await.1.contains(" with tickwire "));
}

#[tokio::test]
async fn program_without_settings_warns_of_them_and_masks_what_may_be_secret() {
    let folder = Folder::new();
    folder.configure(
        "[app]\napi_key = 'hidden'\nurl = 'postgres://a:hidden@db'\n[[channel]]\npattern = 'a'\nkind = 'app'",
    );
    let run = async |command| folder.command().env("EXAMPLE", "chat").args(["config", command]).output().await.unwrap();
    let warnings = String::from_utf8(run("check").await.stderr).unwrap();
    assert!(warnings.contains("[app] has no effect") && warnings.contains("no channel with this"), "{warnings}");
    let printed = String::from_utf8(run("print").await.stdout).unwrap();
    assert!(printed.contains("# url = \"***\"") && !printed.contains("hidden"), "{printed}");
}

#[tokio::test]
async fn token_has_the_claims_that_a_channel_asks_for() {
    let secret = "auth.jwt.hs256_secret=a-secret-of-thirty-two-bytes-or-more";
    let folder = Folder::new();
    folder.configure("");
    let cluster = start_with(1, &[secret], orders::app).await;
    for (claim, is_accepted) in [("role=trader", true), ("role=7", false)] {
        let (_, token) =
            folder.run(&["token", "--sub=ann", "--allow=orders:*", "--claim", claim, "--set", secret]).await;
        let options =
            Options::new(&format!("ws://{}", cluster.address(0))).unwrap().token(Some(token.trim().to_owned()));
        let joined = Client::connect(options).await.unwrap().join("orders:fx", json!({})).await;
        assert_eq!(joined.is_ok(), is_accepted, "{claim}");
    }
    for (arguments, expected) in [
        (["token", "--sub=ann", "--claim=exp=1"], "use --ttl"),
        (["token", "--sub=ann", "--claim=role"], "such as role=trader"),
        (["observe", "tasks", "--once"], "use `tickwire observe`"),
    ] {
        let (code, printed) = folder.run(&arguments).await;
        assert!(code == Some(2) && printed.contains(expected), "{printed}");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn three_processes_answer_calls_reload_and_move_their_singleton() {
    let folder = Folder::new();
    let seed = free_port();
    let common = cluster_settings(seed);
    folder.configure(&common);
    let a = folder.serve("a", seed).await;
    let mut b = folder.serve("b", 0).await;
    let c = folder.serve("c", 0).await;
    a.logged("singleton starts").await;
    let all = (Some(0), "NODE  RESULT  ANSWER\na     ok      0\nb     ok      0\nc     ok      0\n".to_owned());
    eventually("all nodes answer", async || folder.run(&["call", "count", "--admin", &c.admin]).await == all).await;
    let (code, printed) = folder.run(&["call", "count", "\"hidden\"", "--node=b", "--json", "--admin", &c.admin]).await;
    assert!(code == Some(1) && printed.contains("invalid_arguments"), "{printed}");
    let logged = c.logged("an operator runs a call").await;
    assert_eq!([&logged["call"], &logged["key"]], ["count", "ops"]);
    assert!(!b.log().contains("hidden") && !c.log().contains("hidden") && !c.log().contains("allocator"));

    folder.configure(&format!("{common}app.amount_max = 'many'"));
    c.signal(Signal::HUP);
    assert!(c.logged("cannot reload").await.to_string().contains("app.amount_max"));
    folder.configure(&format!("{common}app.amount_max = 5"));
    c.signal(Signal::HUP);
    let logged = c.logged("limits in force").await;
    assert_eq!((&logged["amount_max"], &logged["span"]["function"]), (&json!(5), &json!("log limits")));

    a.signal(Signal::KILL);
    b.logged("singleton starts").await;
    assert!(!c.log().contains("singleton starts"));
    b.signal(Signal::TERM);
    c.logged("singleton starts").await;
    assert!(b.child.wait().await.unwrap().success());
}

#[tokio::test]
#[ignore = "needs Node.js"]
async fn stock_phoenix_client_uses_an_own_channel() {
    let settings = [r#"channel=[{pattern="floor:*",kind="app",presence=true}]"#];
    let cluster = start_with(3, &settings, presence::app).await;
    let client = |node, user| json!({"address": cluster.address(node), "token": cluster.token(json!({"sub": user}))});
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/core/clients/own-channel.mjs");
    let mut node = Command::new("node");
    node.arg(script).arg(json!([client(0, "ann"), client(2, "bob")]).to_string());
    let output = node.kill_on_drop(true).output().await.unwrap();
    assert_eq!(
        String::from_utf8_lossy(&output.stdout),
        "WebSocket ok\nLongPoll ok\n",
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    cluster.stop().await;
}
