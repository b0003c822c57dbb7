//! Runs the server under callgrind.
#![expect(clippy::disallowed_methods, reason = "the clients are blocking threads, and one waits for a process")]

use std::{
    fs::File,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tickwire_tests::ready_addresses;

use crate::{
    callgrind::{self, Count, Span},
    cores,
};

/// Under valgrind everything takes fifty times as long, and even longer on a busy machine.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

/// Settings that make runs reproducible. With one worker, the distribution of sockets is not random. The time limits are
/// so long that no update is late, no symbol becomes stale, and the server exits before the drain begins to close sockets.
const SETS: [&str; 13] = [
    "runtime.workers=1",
    "market.conflate_after=60s",
    "market.stale_after=1h",
    "market.ring_age=1h",
    "drain.delay=1m",
    "drain.deadline=2m",
    "auth.publish=open",
    "auth.anonymous.write=true",
    "log.format=json",
    "store.kind=none",
    "topics.built_in=market,devices",
    r#"auth.key=[{name="guard",secret="the-admin-key-of-the-guard",scopes=["admin"]}]"#,
    r#"channel=[{pattern="ticker:*",kind="ticker"},{pattern="room:*",kind="room",broadcast=["shout"]}]"#,
];

/// The secret of the key in [`SETS`].
pub(crate) const ADMIN_KEY: &str = "the-admin-key-of-the-guard";

/// A server that is ready.
pub(crate) struct Server {
    child: Child,
    folder: TempDir,
    pub(crate) http: SocketAddr,
    pub(crate) grpc: SocketAddr,
    pub(crate) admin: SocketAddr,
    /// The number of dumps so far. Callgrind numbers their files.
    dumps: usize,
}

impl Server {
    /// Starts a server whose whole run is counted.
    pub(crate) fn start(binary: &Path, sets: &[&str]) -> Result<Self> {
        Self::spawn(binary, sets, &["--instr-atstart=yes".to_owned()])
    }

    /// Starts a server that is counted from [`begin_counting`](Self::begin_counting) on. It runs faster until then.
    pub(crate) fn start_uncounted(binary: &Path, sets: &[&str]) -> Result<Self> {
        Self::spawn(binary, sets, &["--instr-atstart=no".to_owned()])
    }

    /// The same, but these functions and their callees never count.
    pub(crate) fn start_uncounted_without(functions: &[&str], binary: &Path, sets: &[&str]) -> Result<Self> {
        // The cost of each instruction shows which allocations belong to these functions.
        const OPTIONS: [&str; 4] =
            ["--collect-atstart=yes", "--instr-atstart=no", "--dump-instr=yes", "--compress-pos=no"];
        let toggles = functions.iter().map(|name| format!("--toggle-collect={name}"));
        let options: Vec<_> = toggles.chain(OPTIONS.map(String::from)).collect();
        Self::spawn(binary, sets, &options)
    }

    fn spawn(binary: &Path, sets: &[&str], options: &[String]) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let log = File::create(folder.path().join("log"))?;
        let mut command = cores::on_one_core("valgrind")?;
        // Line numbers are not needed.
        command.args(["--tool=callgrind", "--dump-line=no"]).args(options).arg(vgdb_prefix(folder.path()));
        command.arg(format!("--callgrind-out-file={}", folder.path().join("count").display()));
        command.arg(binary).arg("serve");
        let listen = ["listen.http", "listen.grpc", "listen.admin"].map(|port| format!("{port}=127.0.0.1:0"));
        for set in SETS.iter().chain(sets).copied().chain(listen.iter().map(String::as_str)) {
            command.args(["--set", set]);
        }
        // No Tickwire settings from the environment.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("TICKWIRE_")) {
            command.env_remove(name);
        }
        command.env("XDG_RUNTIME_DIR", folder.path()).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = command.spawn().context("cannot start taskset, which is a part of util-linux")?;
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let mut server = Self { child, folder, http: any, grpc: any, admin: any, dumps: 0 };
        [server.http, server.grpc, server.admin] = server.wait("ready", |log| log.lines().find_map(ready_addresses))?;
        cores::allow_all(server.child.id())?;
        Ok(server)
    }

    /// Stops the server and returns the cost since its start.
    pub(crate) fn stop(mut self) -> Result<Count> {
        // The second signal stops it at once, whatever is still open.
        self.signal(Signal::TERM)?;
        self.wait("draining", |log| log.contains("draining").then_some(()))?;
        self.signal(Signal::TERM)?;
        let deadline = Instant::now() + PATIENCE;
        while self.child.try_wait()?.is_none() {
            if Instant::now() > deadline {
                bail!("the server does not exit:\n{}", self.log());
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        callgrind::read(&self.folder.path().join("count"), Span::WholeRun)
    }

    pub(crate) fn threads(&self) -> Threads {
        Threads(format!("/proc/{}/task", self.child.id()).into())
    }

    pub(crate) fn begin_counting(&self) -> Result<()> {
        self.command_callgrind(&["instrumentation", "on"])
    }

    /// The cost since the previous dump.
    pub(crate) fn dump(&mut self) -> Result<Count> {
        self.command_callgrind(&["dump"])?;
        self.dumps += 1;
        callgrind::read(&self.folder.path().join(format!("count.{}", self.dumps)), Span::Window)
    }

    /// Returns when callgrind has run the command.
    fn command_callgrind(&self, words: &[&str]) -> Result<()> {
        let mut vgdb = Command::new("vgdb");
        vgdb.arg(vgdb_prefix(self.folder.path())).arg(format!("--pid={}", self.child.id()));
        // Containers may forbid ptrace. Without it, callgrind finds the command when a timer wakes the server.
        let output = vgdb.arg("--max-invoke-ms=0").args(words).output();
        let output = output.context("cannot start vgdb, which is a part of valgrind")?;
        ensure!(output.status.success(), "vgdb {words:?} failed: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    }

    fn wait<T>(&mut self, what: &str, mut look: impl FnMut(&str) -> Option<T>) -> Result<T> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let log = self.log();
            if let Some(found) = look(&log) {
                return Ok(found);
            }
            if let Some(status) = self.child.try_wait()? {
                bail!("the server exited with {status} before it was {what}:\n{log}");
            }
            if Instant::now() > deadline {
                bail!("the server is not {what} after {PATIENCE:?}:\n{log}");
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        let pid = Pid::from_child(&self.child);
        kill_process(pid, signal).context("signal the server")
    }
}

/// The threads of a server, as the system lists them.
pub(crate) struct Threads(PathBuf);

impl Threads {
    /// Waits for background work. Time counts only while all threads sleep, so a busy machine or a slow disk does not cut the work short.
    pub(crate) fn wait_until_idle_for(&self, mut time: Duration) -> Result<()> {
        const INTERVAL: Duration = Duration::from_millis(10);
        let deadline = Instant::now() + PATIENCE;
        while !time.is_zero() {
            ensure!(Instant::now() < deadline, "the server is still busy after {PATIENCE:?}");
            std::thread::sleep(INTERVAL);
            let threads = std::fs::read_dir(&self.0)?.flatten();
            let mut states = threads.flat_map(|thread| std::fs::read_to_string(thread.path().join("stat")));
            if states.all(|state| state.contains(") S ")) {
                time = time.saturating_sub(INTERVAL);
            }
        }
        Ok(())
    }
}

/// The option that places the pipes between valgrind and `vgdb` in a folder.
fn vgdb_prefix(folder: &Path) -> String {
    format!("--vgdb-prefix={}", folder.join("vgdb").display())
}

impl Drop for Server {
    fn drop(&mut self) {
        // The process is still running only if the measurement failed.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
