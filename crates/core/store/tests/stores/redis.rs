//! The store in Redis and Valkey.

mod checksums;

use std::{
    io::{self, Write},
    net::TcpStream,
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use futures_util::TryStreamExt;
use tempfile::TempDir;
use tickwire_store::{CachedValue, Entry, RedisCache, RedisConfig, SecretUrl, Store, StoreConfig, StoreError, Warning};
use tickwire_trust::ClientTls;
use tokio::sync::Mutex;

use crate::{
    behaviour::{self, Fixture, Restart, behaviour_tests, put, scan, stamp},
    server::{
        Crash, Process, Shared, crash_leaves_whole_batches, free_port, tool, with_certificates, write_certificates,
    },
};

behaviour_tests!(Redis, #[ignore = "needs Redis"]);

mod valkey {
    use super::*;

    behaviour_tests!(Valkey, #[ignore = "needs Valkey"]);
}

const PASSWORD: &str = "open sesame";

static SHARED_REDIS: Shared<Server> = Shared::new();
static SHARED_VALKEY: Shared<Server> = Shared::new();

/// A prefix of its own.
pub(crate) struct Redis {
    pub(crate) server: Arc<Server>,
    prefix: String,
}

struct Valkey(Redis);

pub(crate) struct Server {
    program: PathBuf,
    folder: TempDir,
    pub(crate) port: u16,
    tls_port: u16,
    options: Vec<String>,
    process: Mutex<Option<Process>>,
}

impl Redis {
    pub(crate) async fn start() -> Self {
        Self::on(SHARED_REDIS.get(Server::start("redis-server".into(), &[])).await)
    }

    /// Uses a server that no other test uses.
    pub(crate) async fn start_alone(options: &[&'static str]) -> Self {
        Self::on(Arc::new(Server::start("redis-server".into(), options).await))
    }

    pub(crate) fn on(server: Arc<Server>) -> Self {
        static PREFIXES: AtomicU32 = AtomicU32::new(0);
        Self { server, prefix: format!("test-{}", PREFIXES.fetch_add(1, Ordering::Relaxed)) }
    }

    pub(crate) fn with_prefix(self, prefix: &str) -> Self {
        Self { prefix: prefix.to_owned(), ..self }
    }

    pub(crate) fn config(&self) -> RedisConfig {
        let url = format!("redis://:open%20sesame@127.0.0.1:{}", self.server.port);
        RedisConfig { prefix: self.prefix.clone(), ..RedisConfig::new(url) }
    }
}

async fn open(config: RedisConfig) -> Result<Arc<dyn Store>, StoreError> {
    tickwire_store::open(StoreConfig::Redis(config)).await
}

impl Valkey {
    async fn start() -> Self {
        Self(Redis::on(SHARED_VALKEY.get(Server::start(tool("valkey-server"), &[])).await))
    }
}

impl Fixture for Redis {
    async fn open(&self) -> Arc<dyn Store> {
        open(self.config()).await.unwrap()
    }
}

impl Fixture for Valkey {
    async fn open(&self) -> Arc<dyn Store> {
        self.0.open().await
    }
}

impl Restart for Redis {
    async fn restart(&self) {
        drop(self.server.process.lock().await.take());
        self.server.run().await;
    }
}

impl Crash for Redis {
    async fn crash(&self) {
        self.server.process.lock().await.take().unwrap().kill();
    }

    async fn start_again(&self) {
        self.server.run().await;
    }
}

impl Server {
    pub(crate) async fn start(program: PathBuf, options: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        write_certificates(folder.path());
        let (port, tls_port) = (free_port(), free_port());
        let options = options.iter().map(ToString::to_string).collect();
        let server = Self { program, folder, port, tls_port, options, process: Mutex::default() };
        server.run().await;
        server
    }

    /// Returns false while the server reads its file.
    fn is_ready(&self) -> io::Result<bool> {
        let mut server = TcpStream::connect(("127.0.0.1", self.port))?;
        write!(server, "AUTH \"{PASSWORD}\"\r\nPING\r\nQUIT\r\n")?;
        Ok(io::read_to_string(server)?.contains("+PONG"))
    }

    /// The answer to a command, as redis-cli prints it.
    pub(crate) fn ask(&self, command: &[&str]) -> String {
        let mut client = Command::new("redis-cli");
        client.args(["-p", &self.port.to_string(), "-a", PASSWORD, "--no-auth-warning"]).args(command);
        String::from_utf8(client.output().unwrap().stdout).unwrap().trim_end().to_owned()
    }

    async fn run(&self) {
        let mut command = Command::new(&self.program);
        command.current_dir(self.folder.path());
        command.args(["--bind", "127.0.0.1", "--port", &self.port.to_string(), "--requirepass", PASSWORD]);
        command.args(["--save", "", "--appendonly", "yes", "--appendfsync", "always"]);
        // The build of Valkey has no TLS.
        if self.program.ends_with("redis-server") {
            command.args(["--masterauth", PASSWORD, "--unixsocket", "redis.sock"]);
            command.args(["--tls-port", &self.tls_port.to_string(), "--tls-auth-clients", "no"]);
            command.args([
                "--tls-cert-file",
                "server.pem",
                "--tls-key-file",
                "server.key",
                "--tls-ca-cert-file",
                "ca.pem",
            ]);
        }
        let mut process = Process::start(
            {
                command.args(&self.options);
                command
            },
            &self.folder.path().join("log"),
        );
        assert!(process.wait(|| self.is_ready().is_ok_and(|ready| ready)).await, "{}", process.log());
        *self.process.lock().await = Some(process);
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn state_survives_a_restart() {
    behaviour::state_survives_a_restart(&Redis::start_alone(&[]).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn crash_during_commits_leaves_whole_batches() {
    crash_leaves_whole_batches(&Redis::start_alone(&[]).await).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn idle_store_reconnects_after_a_restart() {
    let redis = Redis::start_alone(&[]).await;
    let store = redis.open().await;
    store.commit(vec![put("a", 1, "a")]).await.unwrap();
    redis.restart().await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(scan(&*store, b"").await.len(), 1);
}

fn trusting_test_ca(url: &str, folder: &Path) -> SecretUrl {
    SecretUrl::from(url).with_tls(ClientTls { ca: Some(folder.join("ca.pem")), ..ClientTls::default() })
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn tls_needs_a_trusted_certificate() {
    let redis = Redis::start().await;
    let url = |host| format!("rediss://:open%20sesame@{host}:{}", redis.server.tls_port);
    let trusting = |host| trusting_test_ca(&url(host), redis.server.folder.path());
    let store = open(RedisConfig { url: trusting("localhost"), ..redis.config() }).await.unwrap();
    store.commit(vec![put("a", 1, "a")]).await.unwrap();
    assert_eq!(scan(&*redis.open().await, b"").await.len(), 1);

    let untrusted = open(RedisConfig { url: url("localhost").into(), ..redis.config() }).await.unwrap_err();
    assert!(untrusted.to_string().contains("UnknownIssuer"), "{untrusted}");
    let other_name = open(RedisConfig { url: trusting("127.0.0.1"), ..redis.config() }).await.unwrap_err();
    assert!(other_name.to_string().contains("not valid for name"), "{other_name}");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn client_certificate_is_shown_and_renewed() {
    let redis = Redis::start_alone(&["--tls-auth-clients", "yes"]).await;
    let folder = redis.server.folder.path();
    let url = format!("rediss://:open%20sesame@localhost:{}", redis.server.tls_port);
    let anonymous = RedisConfig::new(trusting_test_ca(&url, folder));
    assert!(open(anonymous).await.is_err());
    let store = open(RedisConfig::new(with_certificates(&url, folder))).await.unwrap();

    write_certificates(folder);
    redis.restart().await;
    // The first request may still use the closed connection.
    store.status().await.ok();
    store.commit(vec![put("a", 1, "a")]).await.unwrap();
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn server_that_can_lose_state_causes_warnings() {
    let options = ["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru", "--appendonly", "no"];
    let redis = Redis::start_alone(&options).await;
    let warnings = redis.open().await.status().await.unwrap().warnings;
    assert_eq!(warnings, [Warning::EvictsKeys { policy: "allkeys-lru".to_owned() }, Warning::NoAppendOnlyFile]);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn full_memory_is_named_and_does_no_damage() {
    let redis = Redis::start_alone(&["--maxmemory", "10mb"]).await;
    let store = redis.open().await;
    let mut stored = 0;
    let error = loop {
        match store
            .commit(vec![put(format!("a/{stored}"), 1, vec![1; 500_000]), put(format!("b/{stored}"), 1, "")])
            .await
        {
            Ok(_) => stored += 1,
            Err(error) => break error,
        }
    };
    assert!(matches!(error, StoreError::Full { .. }), "{error:?}");
    assert_eq!([scan(&*store, b"a/").await.len(), scan(&*store, b"b/").await.len()], [stored; 2]);
    let deletes = (0..stored).map(|number| behaviour::delete(format!("a/{number}"))).collect();
    store.commit(deletes).await.unwrap();
    store.commit(vec![put("a", 1, vec![1; 500_000])]).await.unwrap();
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn passwords_do_not_appear_in_messages() {
    let redis = Redis::start().await;
    let url = format!("redis://:barley@127.0.0.1:{}", redis.server.port);
    let refused = open(RedisConfig::new(&*url)).await.unwrap_err();
    assert!(matches!(refused, StoreError::Refused { .. }), "{refused:?}");
    let mut texts = vec![
        format!("{refused} {refused:?}"),
        format!("{:?}", redis.open().await),
        format!("{:?}", RedisConfig::new(url)),
    ];
    for url in ["redis://anna:1/barley@db", "redis://anna:bar?barley@db", "redis://:barley@db/barley", "barley"] {
        let error = open(RedisConfig::new(url)).await.unwrap_err();
        assert!(matches!(error, StoreError::Config(_)), "{error:?}");
        texts.push(format!("{error} {error:?}"));
    }
    assert!(texts.iter().all(|text| !text.contains("barley") && !text.contains("sesame")), "{texts:?}");
}

pub(crate) fn cached(key: &'static str, seq: u64) -> CachedValue {
    let entry = Entry { key: key.into(), stamp: stamp(seq), value: seq.to_string().into() };
    CachedValue { entry, text: format!("{{\"seq\":{seq}}}").into() }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn cache_keeps_the_newest_value_with_its_text() {
    let redis = Redis::start_alone(&[]).await;
    let cache = RedisCache::new(redis.config(), "quotes").await.unwrap();
    cache.commit(&[cached("A", 2), cached("B", 2), cached("C", 2)], &[]).await.unwrap();
    cache
        .commit(
            &[cached("A", 1), cached("B", 3)],
            &[("A".into(), stamp(1)), ("C".into(), stamp(2)), ("D".into(), stamp(2))],
        )
        .await
        .unwrap();
    let mut values = cache.scan().try_concat().await.unwrap();
    values.sort_by(|one, other| one.key.cmp(&other.key));
    assert_eq!(values, [cached("A", 2).entry, cached("B", 3).entry]);

    let hash = format!("{{{}}}:quotes", redis.prefix);
    assert_eq!(redis.server.ask(&["HGET", &hash, "B"]), "{\"seq\":3}");
    assert_eq!(redis.server.ask(&["HLEN", &hash]), "2");

    assert!(!cache.is_complete().await.unwrap());
    cache.set_complete().await.unwrap();
    assert!(cache.is_complete().await.unwrap());
    assert_eq!(cache.scan().try_concat().await.unwrap().len(), 2, "the mark is not a value");
    // The server evicts one of the two hashes, and the next change creates it again.
    for lost in [hash.clone(), format!("{hash}:saved")] {
        cache.commit(&[cached("A", 4), cached("B", 4)], &[]).await.unwrap();
        cache.set_complete().await.unwrap();
        redis.server.ask(&["DEL", &lost]);
        cache.commit(&[cached("A", 5)], &[]).await.unwrap();
        assert!(!cache.is_complete().await.unwrap(), "{lost}");
    }
}

/// Serverless caches refuse calls with more than 3,999 arguments. The log of slow commands shortens those with more than 32.
#[tokio::test]
#[ignore = "needs Redis"]
async fn large_commit_has_few_arguments() {
    let redis = Redis::start_alone(&["--slowlog-log-slower-than", "0", "--slowlog-max-len", "1000000"]).await;
    let store = redis.open().await;
    let changes = (0..50_000).map(|number| put(format!("quote/{number}"), 1, "value")).collect();
    assert_eq!(store.commit(changes).await.unwrap().stored, 50_000);
    let cache = RedisCache::new(redis.config(), "quotes").await.unwrap();
    cache.commit(&vec![cached("A", 1); 5_000], &vec![("B".into(), stamp(1)); 5_000]).await.unwrap();
    let log = redis.server.ask(&["SLOWLOG", "GET", "-1"]);
    assert!(log.contains("EVAL") && !log.contains("more arguments"));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn status_needs_neither_info_nor_memory() {
    let redis = Redis::start_alone(&["--rename-command", "MEMORY", ""]).await;
    let rights = ["ACL", "SETUSER", "tickwire", "on", ">secret", "~{tickwire}:*", "+@all", "-@dangerous"];
    assert_eq!(redis.server.ask(&rights), "OK");
    let url = format!("redis://tickwire:secret@127.0.0.1:{}", redis.server.port);
    behaviour::status_counts_entries(&AtUrl(url)).await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn unix_socket_works() {
    let redis = Redis::start_alone(&[]).await;
    let url = format!("unix://{}/redis.sock?pass=open%20sesame", redis.server.folder.path().display());
    behaviour::newer_value_replaces_older(&AtUrl(url)).await;
}

struct AtUrl(String);

impl Fixture for AtUrl {
    async fn open(&self) -> Arc<dyn Store> {
        open(RedisConfig::new(&*self.0)).await.unwrap()
    }
}
