//! Servers that a test starts on a free port of this machine, in a temporary folder.

use std::{
    env,
    fs::{self, File},
    net::TcpListener,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{Arc, Weak},
    time::Duration,
};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tickwire_store::SecretUrl;
use tickwire_trust::{ClientIdentity, ClientTls};
use tokio::{sync::Mutex, time::sleep};

use crate::{
    behaviour::Fixture,
    writer::{commit_batch, last_batch},
};

/// A running server. It is stopped when it is dropped.
pub(crate) struct Process {
    child: Child,
    log: PathBuf,
}

impl Process {
    /// The output of the server goes to `log`.
    pub(crate) fn start(mut command: Command, log: &Path) -> Self {
        let file = File::options().create(true).append(true).open(log).unwrap();
        command.stdin(Stdio::null()).stdout(file.try_clone().unwrap()).stderr(file);
        Self { child: command.spawn().unwrap(), log: log.to_owned() }
    }

    /// Waits until `is_ready` succeeds. Returns false if the server ends first.
    pub(crate) async fn wait(&mut self, mut is_ready: impl FnMut() -> bool) -> bool {
        while !is_ready() {
            if self.child.try_wait().unwrap().is_some() {
                return false;
            }
            sleep(Duration::from_millis(20)).await;
        }
        true
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    pub(crate) fn signal(&self, signal: &str) {
        assert!(Command::new("kill").args([signal, &self.child.id().to_string()]).status().unwrap().success());
    }

    /// Ends the process at once, as a crash does.
    pub(crate) fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if matches!(self.child.try_wait(), Ok(None)) {
            // PostgreSQL closes its connections and stops. The other servers do so as well.
            Command::new("kill").args(["-INT", &self.child.id().to_string()]).status().ok();
            self.child.wait().ok();
        }
    }
}

/// A server that tests share. It stops when no test uses it.
pub(crate) struct Shared<S>(Mutex<Weak<S>>);

impl<S> Shared<S> {
    pub(crate) const fn new() -> Self {
        Self(Mutex::const_new(Weak::new()))
    }

    pub(crate) async fn get(&self, start: impl Future<Output = S>) -> Arc<S> {
        let mut shared = self.0.lock().await;
        let server = match shared.upgrade() {
            Some(server) => server,
            None => Arc::new(start.await),
        };
        *shared = Arc::downgrade(&server);
        server
    }
}

/// A back end whose server can crash.
pub(crate) trait Crash: Fixture {
    async fn crash(&self);
    async fn start_again(&self);
}

/// Kills the server during commits, and checks that the open store continues with whole batches.
pub(crate) async fn crash_leaves_whole_batches(server: &impl Crash) {
    let store = server.open().await;
    for _ in 0..3 {
        let first = last_batch(&*store).await + 1;
        let acknowledged = Mutex::new(0);
        let commits = async {
            for seq in first.. {
                if commit_batch(&*store, seq).await.is_err() {
                    break;
                }
                *acknowledged.lock().await = seq;
            }
        };
        let crash = async {
            while *acknowledged.lock().await < first + 3 {
                sleep(Duration::from_millis(1)).await;
            }
            sleep(Duration::from_micros(fastrand::u64(..50_000))).await;
            server.crash().await;
        };
        tokio::join!(commits, crash);
        assert!(store.status().await.is_err());
        server.start_again().await;
        assert!(last_batch(&*store).await >= acknowledged.into_inner());
    }
}

pub(crate) fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

pub(crate) fn is_root() -> bool {
    fs::metadata("/proc/self").unwrap().uid() == 0
}

/// A program that `tests/tools/install/databases` puts into a folder.
pub(crate) fn tool(name: &str) -> PathBuf {
    let target = || {
        let default = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../target");
        env::var_os("CARGO_TARGET_DIR").map_or_else(|| default.into(), PathBuf::from)
    };
    let program = env::var_os("TICKWIRE_TOOLS").map_or_else(|| target().join("tools"), PathBuf::from).join(name);
    assert!(program.exists(), "{} is missing: run tests/tools/install/databases", program.display());
    program
}

/// Writes the certificate of a new authority (`ca.pem`), and a certificate for `localhost` that it signed (`server.pem`, `server.key`).
pub(crate) fn write_certificates(folder: &Path) {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    // OpenSSL takes a certificate with the name of its issuer for a self-signed one.
    params.distinguished_name.push(DnType::CommonName, "authority");
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let names = vec!["localhost".to_owned()];
    let certificate = CertificateParams::new(names).unwrap().signed_by(&key, &authority).unwrap();
    let files = [("ca.pem", authority.pem()), ("server.pem", certificate.pem()), ("server.key", key.serialize_pem())];
    for (name, text) in files {
        fs::write(folder.join(name), text).unwrap();
    }
}

/// A URL with the files of [`write_certificates`]. The certificate of the server is also a valid one for a client.
pub(crate) fn with_certificates(url: &str, folder: &Path) -> SecretUrl {
    let identity = Some(ClientIdentity { cert: folder.join("server.pem"), key: folder.join("server.key") });
    SecretUrl::from(url).with_tls(ClientTls { ca: Some(folder.join("ca.pem")), identity })
}
