//! Starts examples as real processes.

use std::{
    fs,
    net::{TcpListener, UdpSocket},
    path::{Path, PathBuf},
};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use tickwire_testing::{KEY, eventually};
use tokio::process::{Child, Command};

/// The files of the processes of one test.
pub(crate) struct Folder(TempDir);

pub(crate) struct Process {
    pub(crate) child: Child,
    log: PathBuf,
    pub(crate) admin: String,
    pub(crate) http: String,
}

impl Folder {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub(crate) fn configure(&self, text: &str) {
        fs::write(self.0.path().join("tickwire.toml"), text).unwrap();
    }

    pub(crate) fn command(&self) -> Command {
        self.command_of(Path::new(env!("CARGO_BIN_EXE_example")))
    }

    pub(crate) fn command_of(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.env_clear().env("EXAMPLE", "orders").env("TICKWIRE_CONFIG", "tickwire.toml").env("TICKWIRE_KEY", KEY);
        command.env("XDG_DATA_HOME", self.0.path().join("data")).current_dir(self.0.path()).kill_on_drop(true);
        command
    }

    /// The exit code of a command, and all that it has printed.
    pub(crate) async fn run(&self, arguments: &[&str]) -> (Option<i32>, String) {
        let output = self.command().args(arguments).output().await.unwrap();
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    pub(crate) async fn serve(&self, name: &str, mesh: u16) -> Process {
        self.start(self.command().arg("serve"), name, mesh).await
    }

    /// Starts a command that serves, and waits until its node is ready.
    pub(crate) async fn start(&self, command: &mut Command, name: &str, mesh: u16) -> Process {
        let log = self.0.path().join(name);
        let settings = [format!("--set=node.id={name}"), format!("--set=listen.mesh=127.0.0.1:{mesh}")];
        let child = command.args(settings).stderr(fs::File::create(&log).unwrap()).spawn().unwrap();
        let mut process = Process { child, log, admin: String::new(), http: String::new() };
        let ready = process.logged("ready").await;
        process.admin = format!("http://{}", ready["admin"].as_str().unwrap());
        process.http = format!("http://{}", ready["http"].as_str().unwrap());
        process
    }
}

impl Process {
    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    /// Waits for the line whose message begins with this text.
    pub(crate) async fn logged(&self, message: &str) -> Value {
        let find = || {
            let log = self.log();
            let mut lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            lines.find(|line| line["message"].as_str().is_some_and(|it| it.starts_with(message)))
        };
        eventually(message, async || find().is_some()).await;
        find().unwrap()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_raw(self.child.id().unwrap().cast_signed()).unwrap(), signal).unwrap();
    }
}

/// A port that is free for TCP and UDP.
pub(crate) fn free_port() -> u16 {
    let mut addresses = std::iter::repeat_with(|| TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap());
    addresses.find(|address| UdpSocket::bind(address).is_ok()).unwrap().port()
}

/// The settings of a cluster whose first node has this port.
pub(crate) fn cluster_settings(seed: u16) -> String {
    format!(
        "listen = {{http = '127.0.0.1:0', grpc = '127.0.0.1:0', admin = '127.0.0.1:0'}}
        cluster = {{discovery = 'static', seeds = ['127.0.0.1:{seed}'], secret = 'a-secret-of-thirty-two-bytes-or-more'}}
        drain = {{delay = '0s', spread = '0s'}}
        auth.key = [{{name = 'ops', secret = '{KEY}', scopes = ['admin', 'publish']}}]\n"
    )
}
