//! A real `tickwire` process with its own ports and log. It stops when the test ends.

use std::{
    env,
    ffi::OsStr,
    fs::File,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    sync::Once,
};

pub use rustix::process::Signal;
use rustix::process::{Pid, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::{eventually, soon};

/// The API key of all test servers, with all scopes.
pub const PUBLISH_KEY: &str = "a-key-for-the-tests-that-publish-quotes";
/// The secret for client tokens of all test servers.
pub const TOKEN_SECRET: &str = "a-secret-of-thirty-two-bytes-or-more-for-tests";

/// The settings of all test servers, followed by the test's own. Visitors may read, there are rooms, states and
/// documents, and there is no store unless the test has one.
pub(crate) fn with_common_sets(own: impl IntoIterator<Item = String>) -> Vec<String> {
    let own = Vec::from_iter(own);
    let keys = json!([{"name": "tests", "secret": PUBLISH_KEY, "scopes": ["publish", "admin"]}]);
    let channels = json!([
        {"pattern": "room:*", "kind": "room", "broadcast": ["shout", "new_msg"], "echo": ["ping"]},
        {"pattern": "state:*", "kind": "state"},
        {"pattern": "doc:*", "kind": "doc"},
    ]);

    let mut sets = vec![
        format!("auth.key={keys}"),
        format!("auth.jwt.hs256_secret={TOKEN_SECRET}"),
        "auth.anonymous.read=true".to_owned(),
        "topics.built_in=market,devices".to_owned(),
        format!("channel={channels}"),
    ];
    if !own.iter().any(|set| set.starts_with("store.path")) {
        sets.push("store.kind=none".to_owned());
    }
    sets.extend(own);
    sets
}

/// The binary under test: `TICKWIRE_BIN`, or the one that the build of this workspace has put beside the tests.
///
/// # Panics
/// If the file is missing.
#[must_use]
pub fn binary() -> PathBuf {
    let built = || crate::target::programs().join("tickwire");
    let path = env::var_os("TICKWIRE_BIN").map_or_else(built, PathBuf::from);
    assert!(path.is_file(), "{} is missing; run: make debug-binary", path.display());
    path
}

/// Environment variables that name files.
type Variables = Vec<(&'static str, PathBuf)>;

/// A command as on a fresh machine: no Tickwire settings in its environment, no input, killed when dropped.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("TICKWIRE_")) {
        command.env_remove(name);
    }
    // A node without a store of its own must fail instead of writing into the user's home.
    command.env("XDG_DATA_HOME", "/dev/null").env_remove("STATE_DIRECTORY");
    command.env("NO_COLOR", "1").stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// A running server.
#[derive(Debug)]
pub struct Process {
    child: Child,
    folder: TempDir,
    file: Option<PathBuf>,
    sets: Vec<String>,
    variables: Variables,
    /// WebSockets and the HTTP API.
    pub http: SocketAddr,
    /// gRPC.
    pub grpc: SocketAddr,
    /// Health and metrics.
    pub admin: SocketAddr,
    /// An HTTP client for the requests of a test.
    pub client: reqwest::Client,
}

impl Process {
    /// Starts a server with these settings (`KEY=VALUE`) in addition to the common ones, and waits until it is ready.
    pub async fn start(sets: &[&str]) -> Self {
        let own = ["drain.spread=200ms"].iter().chain(sets).map(|set| (*set).to_owned());
        Self::start_bare(with_common_sets(own)).await
    }

    /// Starts a server with only these settings and free ports. It creates a development key if the settings contain no key.
    pub async fn start_bare(sets: Vec<String>) -> Self {
        Self::start_with(None, sets, Vec::new()).await
    }

    /// Starts a server with a configuration file, settings that override it, and free ports.
    pub async fn start_file(file: &Path, sets: &[&str]) -> Self {
        Self::start_with(Some(file.to_owned()), sets.iter().map(|set| (*set).to_owned()).collect(), Vec::new()).await
    }

    /// Starts a server with only these environment variables and free ports.
    pub async fn start_with_variables(variables: Variables) -> Self {
        Self::start_with(None, Vec::new(), variables).await
    }

    async fn start_with(file: Option<PathBuf>, sets: Vec<String>, variables: Variables) -> Self {
        static PROVIDER: Once = Once::new();
        PROVIDER.call_once(|| {
            tickwire_trust::install_crypto_provider();
        });
        let folder = tempfile::tempdir().unwrap();
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let child = spawn(&folder, file.as_deref(), &sets, &variables, [any; 3]);
        let client = reqwest::Client::new();
        let mut process = Self { child, folder, file, sets, variables, http: any, grpc: any, admin: any, client };
        process.ready().await;
        process
    }

    /// Waits for the log line `ready` and reads the addresses from it.
    async fn ready(&mut self) {
        let log = self.folder.path().join("log");
        let child = &mut self.child;
        let [http, grpc, admin] = eventually("the server is ready", async || {
            let text = std::fs::read_to_string(&log).unwrap_or_default();
            let ready = text.lines().find_map(ready_addresses);
            if ready.is_none()
                && let Some(status) = child.try_wait().unwrap()
            {
                panic!("the server exited with {status} before it was ready:\n{text}");
            }
            ready
        })
        .await;
        (self.http, self.grpc, self.admin) = (http, grpc, admin);
    }

    /// Waits until the server has also loaded its saved bars.
    pub async fn settled(&self) {
        eventually("the server has settled", async || {
            let view: Value = serde_json::from_str(&self.admin("/cluster").await.1).unwrap();
            (view["settled"] == true).then_some(())
        })
        .await;
    }

    /// The output since the last start.
    #[must_use]
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }

    /// The process ID.
    ///
    /// # Panics
    /// If the process has exited.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id().expect("the process runs")
    }

    /// Sends a signal.
    ///
    /// # Panics
    /// If the process has exited.
    pub fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(i32::try_from(self.id()).unwrap()).unwrap();
        kill_process(pid, signal).unwrap();
    }

    /// Waits until the process exits.
    pub async fn ended(&mut self) -> ExitStatus {
        soon("the server exits", self.child.wait()).await.unwrap()
    }

    /// Drains the server and returns its exit code.
    pub async fn drain(&mut self) -> Option<i32> {
        self.signal(Signal::TERM);
        self.ended().await.code()
    }

    /// Stops the server with a signal and starts it again at the same addresses.
    pub async fn restart(&mut self, signal: Signal) {
        self.signal(signal);
        self.ended().await;
        self.child =
            spawn(&self.folder, self.file.as_deref(), &self.sets, &self.variables, [self.http, self.grpc, self.admin]);
        self.ready().await;
    }

    /// A `tickwire` command of the user who runs this server, so that it finds the development key.
    #[must_use]
    pub fn cli(&self, arguments: &[&str]) -> Command {
        let mut command = command(binary());
        self.environment(&mut command);
        command.args(arguments);
        command
    }

    /// Sets the environment of the user who runs this server.
    pub fn environment(&self, command: &mut Command) {
        command.envs(user_folders(self.folder.path()));
    }

    /// The development key that the server creates if no key is configured.
    ///
    /// # Panics
    /// If it has created none.
    #[must_use]
    pub fn development_key(&self) -> String {
        self.find_development_key().expect("the server has a development key")
    }

    fn find_development_key(&self) -> Option<String> {
        let file = self.folder.path().join(format!("tickwire/dev-{}.key", self.http.port()));
        std::fs::read_to_string(file).ok()?.lines().next().map(str::to_owned)
    }

    /// The URL of a path on the public port.
    #[must_use]
    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.http)
    }

    /// The URL of the WebSocket mount.
    #[must_use]
    pub fn socket(&self) -> String {
        format!("ws://{}/socket", self.http)
    }

    /// Publishes quotes and returns the response.
    ///
    /// # Panics
    /// If the request is refused.
    pub async fn publish(&self, quotes: Value) -> Value {
        let request = self.client.post(self.url("/v1/quotes")).bearer_auth(PUBLISH_KEY).json(&quotes);
        let answer = request.send().await.unwrap();
        let status = answer.status();
        let text = answer.text().await.unwrap();
        assert_eq!(status, 202, "{text}");
        serde_json::from_str(&text).unwrap()
    }

    /// The status and JSON of a GET request on the public port.
    pub async fn get(&self, path: &str) -> (u16, Value) {
        let answer = self.client.get(self.url(path)).send().await.unwrap();
        (answer.status().as_u16(), answer.json().await.unwrap())
    }

    /// The status and text of a GET request on the admin port, with the development key or else the tests' key.
    pub async fn admin(&self, path: &str) -> (u16, String) {
        let key = self.find_development_key().unwrap_or_else(|| PUBLISH_KEY.to_owned());
        let answer = self.client.get(format!("http://{}{path}", self.admin)).bearer_auth(key).send().await.unwrap();
        (answer.status().as_u16(), answer.text().await.unwrap())
    }

    /// The sum of all series of a metric whose labels contain `labels`; zero if there are none.
    pub async fn metric(&self, name: &str, labels: &str) -> f64 {
        let (_, text) = self.admin("/metrics").await;
        let series = text.lines().filter_map(|line| line.split_once([' ', '{']).map(|(found, _)| (found, line)));
        let values = series.filter(|(found, line)| *found == name && line.contains(labels));
        values.filter_map(|(_, line)| line.rsplit_once(' ')?.1.parse::<f64>().ok()).sum()
    }
}

/// The variables that give a server its own development key and default store.
pub(crate) fn user_folders(folder: &Path) -> [(&'static str, PathBuf); 2] {
    [("XDG_RUNTIME_DIR", folder.to_owned()), ("XDG_DATA_HOME", folder.join("data-home"))]
}

fn spawn(
    folder: &TempDir,
    file: Option<&Path>,
    sets: &[String],
    variables: &Variables,
    [http, grpc, admin]: [SocketAddr; 3],
) -> Child {
    let log = File::create(folder.path().join("log")).unwrap();
    let mut command = command(binary());
    command.arg("serve").envs(user_folders(folder.path())).envs(variables.clone());
    if let Some(file) = file {
        command.arg("-c").arg(file);
    }
    let listen = [format!("listen.http={http}"), format!("listen.grpc={grpc}"), format!("listen.admin={admin}")];
    for set in listen.iter().map(String::as_str).chain(["log.format=json"]).chain(sets.iter().map(String::as_str)) {
        command.args(["--set", set]);
    }
    command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap()
}

/// The HTTP, gRPC and admin addresses in the JSON log line `ready`; `None` for other lines.
#[must_use]
pub fn ready_addresses(line: &str) -> Option<[SocketAddr; 3]> {
    let record: Value = serde_json::from_str(line).ok()?;
    let find = |name: &str| record.get(name).or_else(|| record.get("fields")?.get(name))?.as_str().map(str::to_owned);
    (find("message")? == "ready").then_some(())?;
    let mut found = ["http", "grpc", "admin"].map(|name| find(name)?.parse().ok());
    Some([found[0].take()?, found[1].take()?, found[2].take()?])
}
