//! PostgreSQL and Redis servers for the stores of real nodes. `tests/tools/install/databases` installs them.

use std::{
    fs::{self, File},
    net::TcpStream,
    os::unix::fs::{MetadataExt, PermissionsExt, chown},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use rustix::process::{Pid, kill_process};
use tempfile::TempDir;

use crate::{Signal, cluster::free_port, eventually};

/// A kind of database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// PostgreSQL.
    Postgres,
    /// Redis.
    Redis,
}

/// A server on a free port, with its data in a temporary folder. It stops when it is dropped.
#[derive(Debug)]
pub struct Database {
    /// Its kind.
    pub kind: Kind,
    /// The folder with its data.
    pub data: PathBuf,
    port: u16,
    folder: TempDir,
    child: Option<Child>,
}

impl Database {
    /// Starts a new server without data.
    pub async fn start(kind: Kind) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let data = folder.path().join("data");
        let mut database = Self { kind, data, port: free_port(), folder, child: None };
        if kind == Kind::Postgres {
            give_to_postgres(database.folder.path());
            let mut initdb = postgres("initdb");
            let output = initdb.args(["--no-sync", "--auth=trust", "--username=postgres"]).arg(&database.data).output();
            let output = output.unwrap();
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        } else {
            fs::create_dir(&database.data).unwrap();
        }
        database.start_again(&[]).await;
        database
    }

    /// Starts a standby of this PostgreSQL server.
    ///
    /// # Panics
    /// If the base backup fails.
    pub async fn start_standby(&self) -> Self {
        let folder = tempfile::tempdir().unwrap();
        give_to_postgres(folder.path());
        let data = folder.path().join("data");
        let mut backup = postgres("pg_basebackup");
        backup.args(["--write-recovery-conf", "--no-sync", "--checkpoint=fast", "--dbname", &self.url(), "--pgdata"]);
        let output = backup.arg(&data).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

        let mut standby = Self { kind: self.kind, data, port: free_port(), folder, child: None };
        standby.start_again(&[]).await;
        standby
    }

    /// Starts the stopped server with its data, and with these options in addition to the usual ones.
    ///
    /// # Panics
    /// If it ends before it answers.
    pub async fn start_again(&mut self, options: &[&str]) {
        let port = self.port.to_string();
        let mut command = if self.kind == Kind::Postgres {
            let mut command = postgres("postgres");
            let sockets = format!("unix_socket_directories={}", self.folder.path().display());
            command.arg("-D").arg(&self.data).args(["-p", &port, "-c", "listen_addresses=127.0.0.1", "-c", &sockets]);
            command
        } else {
            let mut command = Command::new("redis-server");
            command.args(["--bind", "127.0.0.1", "--port", &port, "--save", "", "--appendonly", "yes", "--dir"]);
            command.arg(&self.data);
            command
        };
        let log = File::create(self.folder.path().join("log")).unwrap();
        command.args(options).stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        let mut child = command.spawn().unwrap();
        eventually("the database answers", async || {
            assert!(child.try_wait().unwrap().is_none(), "the database ended: {}", self.log());
            self.answers().then_some(())
        })
        .await;
        self.child = Some(child);
    }

    /// Stops the server in an orderly way.
    pub fn stop(&mut self) {
        let Some(mut child) = self.child.take() else { return };
        // With this signal, PostgreSQL closes its connections first.
        let id = i32::try_from(child.id()).ok().and_then(Pid::from_raw).expect("the process has an ID");
        kill_process(id, Signal::INT).unwrap();
        child.wait().unwrap();
    }

    /// The address for `store.url`.
    #[must_use]
    pub fn url(&self) -> String {
        match self.kind {
            Kind::Postgres => format!("postgres://postgres@127.0.0.1:{}/postgres", self.port),
            Kind::Redis => format!("redis://127.0.0.1:{}", self.port),
        }
    }

    /// The settings of a node that uses this database.
    #[must_use]
    pub fn settings(&self) -> [String; 2] {
        let kind = if self.kind == Kind::Postgres { "postgres" } else { "redis" };
        [format!("store.kind={kind}"), format!("store.url={}", self.url())]
    }

    /// Runs SQL, or a command of Redis, and returns the answer.
    ///
    /// # Panics
    /// If the server refuses it.
    pub fn execute(&self, command: &str) -> String {
        let output = match self.kind {
            Kind::Postgres => postgres("psql").args(["--no-psqlrc", "-At", "-d", &self.url(), "-c", command]).output(),
            Kind::Redis => Command::new("redis-cli").args(["-e", "-u", &self.url()]).args(command.split(' ')).output(),
        };
        let output = output.unwrap();
        assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
    }

    /// Writes a file into the folder of the data, which only the server may read.
    pub fn write_file(&self, name: &str, text: &str) {
        let path = self.data.join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        if self.kind == Kind::Postgres {
            give_to_postgres(&path);
        }
    }

    fn answers(&self) -> bool {
        let port = self.port.to_string();
        match self.kind {
            Kind::Postgres => postgres("pg_isready").args(["--quiet", "--host=127.0.0.1", "--port", &port]).status(),
            Kind::Redis if TcpStream::connect(("127.0.0.1", self.port)).is_err() => return false,
            Kind::Redis => Command::new("redis-cli").args(["-e", "-p", &port, "ping"]).stdout(Stdio::null()).status(),
        }
        .is_ok_and(|status| status.success())
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.stop();
    }
}

/// A program of PostgreSQL, run by its own user, because the server refuses to run as root.
fn postgres(program: &str) -> Command {
    // Debian's programs of PostgreSQL are not in the search path.
    let mut versions: Vec<_> = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten().collect();
    versions.sort_by_key(fs::DirEntry::path);
    let newest = versions.last().map(|version| version.path().join("bin").join(program));
    let program = newest.filter(|path| path.exists()).unwrap_or_else(|| PathBuf::from(program));
    if !is_root() {
        return Command::new(program);
    }
    let mut command = Command::new("setpriv");
    command.args(["--reuid=postgres", "--regid=postgres", "--clear-groups"]).arg(program).current_dir("/");
    command
}

fn give_to_postgres(folder: &Path) {
    if is_root() {
        let id = |kind| {
            let output = Command::new("id").args([kind, "postgres"]).output().unwrap();
            String::from_utf8(output.stdout).unwrap().trim().parse::<u32>().expect("the user postgres is missing")
        };
        chown(folder, Some(id("-u")), Some(id("-g"))).unwrap();
    }
}

fn is_root() -> bool {
    fs::metadata("/proc/self").unwrap().uid() == 0
}
