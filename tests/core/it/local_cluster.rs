//! The program behind `make cluster`.

use std::{net::TcpListener, path::Path, process::Stdio};

use rustix::process::{Pid, kill_process, test_kill_process};
use tickwire_tests::{Signal, binary, cluster::Place, command, soon};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader, Lines},
    process::{Child, ChildStdout},
};

/// 200 ports below the range of the other tests.
struct Ports {
    first: u16,
    /// Keeps other tests away from them. It is the port that the third node tries first.
    _taken: TcpListener,
}

impl Ports {
    fn reserve() -> Self {
        let reserve = |first: u16| {
            let taken = TcpListener::bind(("127.0.0.1", first + 20)).ok()?;
            let is_free = Place::local([first, first + 1, first + 40, first + 100]).is_free();
            is_free.then_some(Self { first, _taken: taken })
        };
        (7_300..9_800).step_by(200).find_map(reserve).expect("free ports")
    }
}

struct Launcher {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Launcher {
    fn start(feed: &str, first_port: u16, folder: &Path) -> Self {
        let mut launcher = command(env!("CARGO_BIN_EXE_three-nodes"));
        launcher.arg(feed).env("TICKWIRE_BIN", binary()).env("XDG_RUNTIME_DIR", folder);
        launcher.env("FIRST_PORT", first_port.to_string());
        launcher.env("TEST_PORTS", format!("{}..{}", first_port + 150, first_port + 200));
        // Nothing listens there.
        launcher.env("HTTP_PROXY", format!("http://127.0.0.1:{}", first_port + 2));
        launcher.env_remove("no_proxy").env_remove("NO_PROXY");
        let mut child = launcher.kill_on_drop(false).stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, lines }
    }

    async fn line_with(&mut self, text: &str) -> String {
        loop {
            let line = soon(text, self.lines.next_line()).await.unwrap().expect(text);
            if line.contains(text) {
                return line;
            }
        }
    }

    /// The process and the URL of the next node in the table.
    async fn next_node(&mut self) -> (Pid, String) {
        let row = self.line_with("http://").await;
        let cells: Vec<_> = row.split_whitespace().collect();
        (Pid::from_raw(cells[1].parse().unwrap()).unwrap(), cells[2].to_owned())
    }

    fn signal(&self, signal: Signal) {
        if let Some(id) = self.child.id() {
            kill_process(Pid::from_raw(id.try_into().unwrap()).unwrap(), signal).unwrap();
        }
    }
}

impl Drop for Launcher {
    /// A killed launcher would leave its nodes behind.
    fn drop(&mut self) {
        self.signal(Signal::TERM);
    }
}

#[tokio::test]
async fn nodes_accept_quotes_after_make_run_and_end_with_the_terminal() {
    let folder = tempfile::tempdir().unwrap();
    let ports = Ports::reserve();
    let key_of_make_run = folder.path().join(format!("tickwire/dev-{}.key", ports.first));
    std::fs::create_dir(key_of_make_run.parent().unwrap()).unwrap();
    std::fs::write(&key_of_make_run, format!("{0}\n{0}\n", "k".repeat(32))).unwrap();

    let mut launcher = Launcher::start("{kind=\"simulated\"}", ports.first, folder.path());
    launcher.line_with("is in use, so n3 listens on").await;
    launcher.line_with("public port").await;
    let nodes = [launcher.next_node().await, launcher.next_node().await, launcher.next_node().await];
    assert_eq!(nodes[0].1, format!("http://127.0.0.1:{}/", ports.first));
    let mut publish = command(binary());
    publish.args(["publish", "ACME", "--bid", "12.30"]).env("TICKWIRE_URL", &nodes[0].1);
    let output = publish.env("XDG_RUNTIME_DIR", folder.path()).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");

    // The signal arrives while a node waits for its restart.
    kill_process(nodes[1].0, Signal::KILL).unwrap();
    launcher.line_with("n2 exited").await;
    launcher.signal(Signal::HUP);
    launcher.line_with("draining n3").await;
    assert!(soon("the launcher exits", launcher.child.wait()).await.unwrap().success());
    assert!(nodes.iter().all(|(process, _)| test_kill_process(*process).is_err()));
}

#[tokio::test]
async fn folder_without_recordings_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let feed = format!("{{kind=\"replay\", path='{}'}}", folder.path().display());
    let ports = Ports::reserve();
    let mut launcher = Launcher::start(&feed, ports.first, folder.path());
    let line = launcher.line_with("has no recorded quotes").await;
    assert!(line.starts_with("n1 is not ready"), "{line}");
    launcher.signal(Signal::INT);
    assert!(soon("the launcher exits", launcher.child.wait()).await.unwrap().success());
}
