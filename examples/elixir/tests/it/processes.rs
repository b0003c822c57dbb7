//! An example as real processes: its commands, its signals, and a stock client.

use std::{
    fs,
    net::{TcpListener, UdpSocket},
    path::PathBuf,
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use tickwire_examples::presence;
use tickwire_testing::{KEY, eventually, start_with};
use tokio::process::{Child, Command};

/// The files of the processes of one test.
struct Folder(TempDir);

struct Process {
    child: Child,
    log: PathBuf,
    admin: String,
}

impl Folder {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn configure(&self, text: &str) {
        fs::write(self.0.path().join("tickwire.toml"), text).unwrap();
    }

    fn command(&self) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_example"));
        command.env_clear().env("EXAMPLE", "orders").env("TICKWIRE_CONFIG", "tickwire.toml").env("TICKWIRE_KEY", KEY);
        command.current_dir(self.0.path()).kill_on_drop(true);
        command
    }

    /// The exit code of a command, and all that it has printed.
    async fn run(&self, arguments: &[&str]) -> (Option<i32>, String) {
        let output = self.command().args(arguments).output().await.unwrap();
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    async fn serve(&self, name: &str, mesh: u16) -> Process {
        let log = self.0.path().join(name);
        let settings = [format!("--set=node.id={name}"), format!("--set=listen.mesh=127.0.0.1:{mesh}")];
        let child = self.command().arg("serve").args(settings).stderr(fs::File::create(&log).unwrap()).spawn().unwrap();
        let mut process = Process { child, log, admin: String::new() };
        process.admin = format!("http://{}", process.logged("ready").await["admin"].as_str().unwrap());
        process
    }
}

impl Process {
    fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    /// Waits for the line whose message begins with this text.
    async fn logged(&self, message: &str) -> Value {
        let find = || {
            let log = self.log();
            let mut lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            lines.find(|line| line["message"].as_str().is_some_and(|it| it.starts_with(message)))
        };
        eventually(message, async || find().is_some()).await;
        find().unwrap()
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_raw(self.child.id().unwrap().cast_signed()).unwrap(), signal).unwrap();
    }
}

/// A port that is free for TCP and UDP.
fn free_port() -> u16 {
    let mut addresses = std::iter::repeat_with(|| TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap());
    addresses.find(|address| UdpSocket::bind(address).is_ok()).unwrap().port()
}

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
async fn three_processes_answer_calls_reload_and_move_their_singleton() {
    let folder = Folder::new();
    let seed = free_port();
    let common = format!(
        "listen = {{http = '127.0.0.1:0', grpc = '127.0.0.1:0', admin = '127.0.0.1:0'}}
        cluster = {{discovery = 'static', seeds = ['127.0.0.1:{seed}'], secret = 'a-secret-of-thirty-two-bytes-or-more'}}
        drain = {{delay = '0s', spread = '0s'}}
        auth.key = [{{name = 'ops', secret = '{KEY}', scopes = ['admin']}}]\n"
    );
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
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/clients/own-channel.mjs");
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
