//! One node of a test cluster: a process that can be killed, frozen, drained and restarted.

use std::{
    fs::{File, OpenOptions},
    path::{Path, PathBuf},
    process::ExitStatus,
    time::Duration,
};

use rustix::process::{Pid, kill_process_group};
use serde_json::Value;
use tokio::process::{Child, Command};

use super::Place;
use crate::{PUBLISH_KEY, Signal, binary, command, eventually, soon};

/// Timeout of a request to a node.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Number of log lines that are shown when a test fails.
const TAIL: usize = 60;

/// A node, running or stopped.
#[derive(Debug)]
pub struct Node {
    /// `node.id`.
    pub name: String,
    /// Its addresses.
    pub place: Place,
    /// Settings, except those that follow from its name and addresses.
    pub sets: Vec<String>,
    /// Its program: the binary under test, or another version.
    pub program: PathBuf,
    /// Its `XDG_RUNTIME_DIR`, for development keys. With `None`, it shares them with the user's other nodes.
    pub runtime_folder: Option<PathBuf>,
    /// The network namespace of the process; `None` for the one of the test.
    namespace: Option<String>,
    folder: PathBuf,
    child: Option<Child>,
    client: reqwest::Client,
}

impl Node {
    /// A node that is not started yet. Its output goes to a file in `folder` that has its name.
    #[must_use]
    pub fn new(name: &str, place: Place, namespace: Option<String>, sets: Vec<String>, folder: &Path) -> Self {
        let client = reqwest::Client::builder().no_proxy().timeout(TIMEOUT).build().unwrap();
        Self {
            name: name.to_owned(),
            place,
            sets,
            program: binary(),
            runtime_folder: Some(folder.join(name)),
            namespace,
            folder: folder.to_owned(),
            child: None,
            client,
        }
    }

    /// Starts the process without waiting for it to be ready.
    ///
    /// # Panics
    /// If it is running.
    pub fn spawn(&mut self) {
        assert!(self.child.is_none(), "{} is already running", self.name);
        let log = OpenOptions::new().create(true).append(true).open(self.log_path()).unwrap();
        let mut command = self.command();
        let Place { http, grpc, admin, mesh, advertised } = self.place;
        let own = [
            format!("node.id={}", self.name),
            format!("listen.http={http}"),
            format!("listen.grpc={grpc}"),
            format!("listen.admin={admin}"),
            format!("listen.mesh={mesh}"),
            format!("cluster.advertise={advertised}"),
            "log.format=json".to_owned(),
        ];
        for set in own.iter().chain(&self.sets) {
            command.args(["--set", set]);
        }
        // Ctrl-C in a terminal signals the whole process group. This process must decide itself when its nodes stop.
        command.process_group(0).stdout(log.try_clone().unwrap()).stderr(log);
        self.child = Some(command.spawn().unwrap());
    }

    fn command(&self) -> Command {
        let mut command = if let Some(namespace) = &self.namespace {
            let mut command = command("ip");
            command.args(["netns", "exec", namespace]).arg(&self.program);
            command
        } else {
            command(&self.program)
        };
        command.arg("serve").envs(self.runtime_folder.iter().map(|folder| ("XDG_RUNTIME_DIR", folder)));
        command.env("XDG_DATA_HOME", self.folder.join(format!("{}-data", self.name)));
        command
    }

    /// Waits until the node is ready.
    ///
    /// # Panics
    /// If the process exits first.
    pub async fn ready(&mut self) {
        let name = self.name.clone();
        eventually(&format!("{name} is ready"), async || {
            if let Some(status) = self.child.as_mut().expect("it was started").try_wait().unwrap() {
                panic!("{name} exited with {status} before it was ready");
            }
            self.readiness().await.ok()
        })
        .await;
    }

    /// Asks the node whether it is ready.
    ///
    /// # Errors
    /// The checks that fail.
    pub async fn readiness(&self) -> Result<(), String> {
        let answer = self.client.get(self.admin_url("/readyz")).send().await.map_err(|_| "it does not answer")?;
        if answer.status().is_success() {
            return Ok(());
        }
        let checks = answer.text().await.unwrap_or_default();
        Err(checks.lines().filter_map(|line| line.strip_prefix("[-] ")).collect::<Vec<_>>().join("; "))
    }

    /// Whether the process exists. It may be frozen.
    #[must_use]
    pub fn runs(&self) -> bool {
        self.child.is_some()
    }

    /// The exit status, if the process has exited and nothing has waited for it yet.
    pub fn has_ended(&mut self) -> Option<ExitStatus> {
        let status = self.child.as_mut()?.try_wait().unwrap()?;
        self.child = None;
        Some(status)
    }

    /// The process ID.
    #[must_use]
    pub fn id(&self) -> Option<u32> {
        self.child.as_ref()?.id()
    }

    /// Sends a signal to the process.
    ///
    /// # Panics
    /// If it is not running.
    pub fn signal(&self, signal: Signal) {
        let id = self.id().unwrap_or_else(|| panic!("{} is not running", self.name));
        let group = Pid::from_raw(i32::try_from(id).unwrap()).unwrap();
        kill_process_group(group, signal).unwrap();
    }

    /// Waits until the process exits.
    ///
    /// # Panics
    /// If it is not running.
    pub async fn ended(&mut self) -> ExitStatus {
        let mut child = self.child.take().unwrap_or_else(|| panic!("{} is not running", self.name));
        soon(&format!("{} exits", self.name), child.wait()).await.unwrap()
    }

    /// Kills the process. This is like a crash of its machine, except that the operating system still closes the connections to its peers.
    pub async fn kill(&mut self) {
        self.signal(Signal::KILL);
        self.ended().await;
    }

    /// Drains the node and waits until it exits.
    ///
    /// # Panics
    /// If the exit code is not 0.
    pub async fn drain(&mut self) {
        self.signal(Signal::TERM);
        let status = self.ended().await;
        assert_eq!(status.code(), Some(0), "{} exited with {status}, expected code 0", self.name);
    }

    /// The URL of a path on the public port.
    #[must_use]
    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.place.http)
    }

    /// The URL of a path on the admin port.
    #[must_use]
    pub fn admin_url(&self, path: &str) -> String {
        format!("http://{}{path}", self.place.admin)
    }

    /// The JSON at a path on the public port; `None` if the request fails.
    pub async fn get(&self, path: &str) -> Option<Value> {
        self.fetch(self.url(path)).await?.json().await.ok()
    }

    /// The JSON at a path on the admin port; `None` if the request fails.
    pub async fn admin(&self, path: &str) -> Option<Value> {
        self.fetch(self.admin_url(path)).await?.json().await.ok()
    }

    async fn fetch(&self, url: String) -> Option<reqwest::Response> {
        self.client.get(url).bearer_auth(PUBLISH_KEY).send().await.ok()?.error_for_status().ok()
    }

    /// The sum of all series of a metric whose labels contain `labels`; zero if there are none.
    pub async fn metric(&self, name: &str, labels: &str) -> f64 {
        let Some(answer) = self.fetch(self.admin_url("/metrics")).await else { return 0.0 };
        let text = answer.text().await.unwrap_or_default();
        let series = text.lines().filter_map(|line| line.split_once([' ', '{']).map(|(found, _)| (found, line)));
        let values = series.filter(|(found, line)| *found == name && line.contains(labels));
        values.filter_map(|(_, line)| line.rsplit_once(' ')?.1.parse::<f64>().ok()).sum()
    }

    fn log_path(&self) -> PathBuf {
        self.folder.join(format!("{}.log", self.name))
    }

    /// The whole output, including earlier runs.
    #[must_use]
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// The log lines that an operator must look at.
    #[must_use]
    pub fn errors(&self) -> Vec<String> {
        let log = self.log();
        let is_error = |line: &&str| {
            let record: Option<Value> = serde_json::from_str(line).ok();
            record.is_none_or(|record| record["level"] == "ERROR")
        };
        log.lines().filter(|line| !line.starts_with("tickwire ")).filter(is_error).map(str::to_owned).collect()
    }

    /// The end of the log.
    #[must_use]
    pub fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<_> = log.lines().collect();
        lines[lines.len().saturating_sub(TAIL)..].join("\n")
    }
}

/// Creates an empty log file for a process.
pub(super) fn log_file(folder: &Path, name: &str) -> File {
    File::create(folder.join(format!("{name}.log"))).unwrap()
}
