//! The store in PostgreSQL.

mod checksums;

use std::{
    fs,
    net::TcpStream,
    os::unix::fs::{PermissionsExt, chown},
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use tempfile::TempDir;
use tickwire_store::{PostgresConfig, Store, StoreConfig, StoreError};
use tokio::{
    sync::Mutex,
    time::{sleep, timeout},
};

use crate::{
    behaviour::{self, Fixture, Restart, behaviour_tests, put, scan},
    server::{
        Crash, Process, Shared, crash_leaves_whole_batches, free_port, is_root, with_certificates, write_certificates,
    },
};

behaviour_tests!(Postgres, #[ignore = "needs PostgreSQL"]);

/// All behaviour tests once more, behind a pooler that gives each transaction to another connection.
mod pooled {
    use super::*;

    behaviour_tests!(PgBouncer, #[ignore = "needs PostgreSQL and PgBouncer"]);
}

const PASSWORD: &str = "open sesame";

static SHARED: Shared<Server> = Shared::new();

/// A table of its own.
struct Postgres {
    server: Arc<Server>,
    table: String,
}

struct Server {
    folder: TempDir,
    port: u16,
    process: Mutex<Option<Process>>,
}

impl Postgres {
    async fn start() -> Self {
        Self::on(SHARED.get(Server::start()).await)
    }

    /// Uses a server that no other test uses.
    async fn start_alone() -> Self {
        Self::on(Arc::new(Server::start().await))
    }

    fn on(server: Arc<Server>) -> Self {
        static TABLES: AtomicU32 = AtomicU32::new(0);
        Self { server, table: format!("state_{}", TABLES.fetch_add(1, Ordering::Relaxed)) }
    }

    async fn open_url(&self, url: &str) -> Result<Arc<dyn Store>, StoreError> {
        let config = PostgresConfig { table: self.table.clone(), ..PostgresConfig::new(url) };
        tickwire_store::open(StoreConfig::Postgres(config)).await
    }

    fn url(&self, host: &str, options: &str) -> String {
        format!("postgres://postgres:open%20sesame@{host}:{}/postgres{options}", self.server.port)
    }
}

/// PgBouncer in front of the shared server.
struct PgBouncer {
    postgres: Postgres,
    port: u16,
    _process: Process,
}

impl PgBouncer {
    async fn start() -> Self {
        let postgres = Postgres::start().await;
        let port = free_port();
        let server = format!("host=127.0.0.1 port={} user=postgres password='{PASSWORD}'", postgres.server.port);
        let pool = "auth_type=any\npool_mode=transaction\ndefault_pool_size=2\nunix_socket_dir=";
        let settings = format!(
            "[databases]\npostgres = {server}\n[pgbouncer]\nlisten_addr=127.0.0.1\nlisten_port={port}\n{pool}\n"
        );
        let folder = postgres.server.folder.path();
        let file = folder.join(format!("pgbouncer-{port}.ini"));
        fs::write(&file, settings).unwrap();
        let mut pgbouncer = command("pgbouncer");
        pgbouncer.arg(file);
        let mut process = Process::start(pgbouncer, &folder.join(format!("pgbouncer-{port}.log")));
        assert!(process.wait(|| TcpStream::connect(("127.0.0.1", port)).is_ok()).await, "{}", process.log());
        Self { postgres, port, _process: process }
    }
}

impl Fixture for PgBouncer {
    async fn open(&self) -> Arc<dyn Store> {
        self.postgres.open_url(&format!("postgres://postgres@127.0.0.1:{}/postgres", self.port)).await.unwrap()
    }
}

impl Fixture for Postgres {
    async fn open(&self) -> Arc<dyn Store> {
        self.open_url(&self.url("127.0.0.1", "")).await.unwrap()
    }
}

impl Restart for Postgres {
    async fn restart(&self) {
        drop(self.server.process.lock().await.take());
        self.server.run().await;
    }
}

impl Crash for Postgres {
    async fn crash(&self) {
        self.server.process.lock().await.take().unwrap().kill();
    }

    async fn start_again(&self) {
        self.server.run().await;
    }
}

impl Server {
    fn new_folder() -> TempDir {
        let folder = tempfile::tempdir().unwrap();
        write_certificates(folder.path());
        fs::write(folder.path().join("password"), PASSWORD).unwrap();
        give_to_postgres(folder.path());
        folder
    }

    async fn start() -> Self {
        let folder = Self::new_folder();
        let mut initdb = command("initdb");
        initdb.args(["--no-sync", "--auth=scram-sha-256", "--username=postgres", "--pwfile"]);
        let output = initdb.arg(folder.path().join("password")).arg(folder.path().join("data")).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let server = Self { folder, port: free_port(), process: Mutex::default() };
        server.run().await;
        server
    }

    /// Starts a standby that follows this server.
    async fn start_standby(&self) -> Self {
        let folder = Self::new_folder();
        let mut backup = command("pg_basebackup");
        backup.args(["--write-recovery-conf", "--no-sync", "--checkpoint=fast", "--dbname", &self.url()]);
        let output = backup.arg("--pgdata").arg(folder.path().join("data")).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let standby = Self { folder, port: free_port(), process: Mutex::default() };
        standby.run().await;
        standby
    }

    /// The address for the superuser.
    fn url(&self) -> String {
        format!("postgres://postgres:open%20sesame@127.0.0.1:{}/postgres", self.port)
    }

    /// Runs SQL as the superuser.
    fn execute(&self, sql: &str) {
        let output = command("psql").args(["--no-psqlrc", "--dbname", &self.url(), "--command", sql]).output().unwrap();
        assert!(output.status.success(), "{sql}: {}", String::from_utf8_lossy(&output.stderr));
    }

    async fn run(&self) {
        let folder = self.folder.path().display();
        let settings = [
            "listen_addresses=127.0.0.1".to_owned(),
            format!("unix_socket_directories={folder}"),
            "ssl=on".to_owned(),
            format!("ssl_cert_file={folder}/server.pem"),
            format!("ssl_key_file={folder}/server.key"),
            format!("ssl_ca_file={folder}/ca.pem"),
        ];
        let port = self.port.to_string();
        let is_ready = || {
            let question = command("pg_isready").args(["--quiet", "--host=127.0.0.1", "--port", &port]).status();
            question.unwrap().success()
        };
        loop {
            let mut postgres = command("postgres");
            postgres.arg("-D").arg(self.folder.path().join("data")).args(["-p", &port]);
            postgres.args(settings.iter().flat_map(|setting| ["-c", setting]));
            let mut process = Process::start(postgres, &self.folder.path().join("log"));
            if process.wait(is_ready).await {
                *self.process.lock().await = Some(process);
                return;
            }
            // After a crash, the processes of the old connections need a moment to end.
            assert!(process.log().contains("pre-existing shared memory block"), "{}", process.log());
        }
    }
}

/// A program that refuses to run as root.
fn command(program: &str) -> Command {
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
    fs::set_permissions(folder.join("server.key"), fs::Permissions::from_mode(0o600)).unwrap();
    if is_root() {
        let id = |kind| {
            let output = Command::new("id").args([kind, "postgres"]).output().unwrap();
            String::from_utf8(output.stdout).unwrap().trim().parse::<u32>().expect("the user postgres is missing")
        };
        let (user, group) = (id("-u"), id("-g"));
        let files = fs::read_dir(folder).unwrap().map(|file| file.unwrap().path());
        files.chain([folder.to_owned()]).for_each(|path| chown(path, Some(user), Some(group)).unwrap());
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn state_survives_a_restart() {
    behaviour::state_survives_a_restart(&Postgres::start_alone().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn crash_during_commits_leaves_whole_batches() {
    crash_leaves_whole_batches(&Postgres::start_alone().await).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn sslmode_decides_how_the_certificate_is_checked() {
    let postgres = Postgres::start().await;
    let authority = format!("&sslrootcert={}/ca.pem", postgres.server.folder.path().display());
    let accepted = [
        ("127.0.0.1", "?sslmode=disable"),
        ("127.0.0.1", "?sslmode=prefer"),
        ("127.0.0.1", "?sslmode=require"),
        ("127.0.0.1", &format!("?sslmode=verify-ca{authority}")),
        ("localhost", &format!("?sslmode=verify-full{authority}")),
    ];
    for (host, options) in accepted {
        let store =
            postgres.open_url(&postgres.url(host, options)).await.unwrap_or_else(|error| panic!("{options}: {error}"));
        store.commit(vec![put("a", 1, options.to_owned())]).await.unwrap();
    }
    // The authorities of the system did not sign the certificate, and it is valid for another name.
    let refused = [
        ("127.0.0.1", "?sslmode=verify-ca", "UnknownIssuer"),
        ("localhost", "?sslmode=verify-full", "UnknownIssuer"),
        ("127.0.0.1", &format!("?sslmode=verify-full{authority}"), "not valid for name"),
    ];
    for (host, options, reason) in refused {
        let error = postgres.open_url(&postgres.url(host, options)).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{options}: {error}");
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn untrusted_remote_server_is_refused_with_the_remedy() {
    let postgres = Postgres::start().await;
    // The resolver reads the first name as 127.0.0.1, but the store takes it for another machine. That name is invalid in
    // TLS, so the error comes from the second host.
    let hosts = format!("0x7f000001:{},127.0.0.1", postgres.server.port);
    let url = |options| postgres.url(&hosts, options);

    let error = postgres.open_url(&url("")).await.unwrap_err().to_string();
    assert!(error.contains("UnknownIssuer") && error.contains("add sslmode=require"), "{error}");
    for remedy in ["?sslmode=require", "?sslmode=disable"] {
        postgres.open_url(&url(remedy)).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn refused_password_is_not_repeated() {
    let postgres = Postgres::start().await;
    let url = postgres.url("127.0.0.1", "").replace("sesame", "barley");
    let error = postgres.open_url(&url).await.unwrap_err();
    assert!(matches!(error, StoreError::Refused { .. }), "{error:?}");
    assert!(error.to_string().contains("password authentication failed"), "{error}");
    let store = postgres.open().await;
    let texts = [format!("{error} {error:?}"), format!("{store:?}"), format!("{:?}", PostgresConfig::new(url))];
    assert!(texts.iter().all(|text| !text.contains("barley") && !text.contains("sesame")), "{texts:?}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn many_nodes_can_create_the_table_at_once() {
    let postgres = Postgres::start().await;
    let stores = futures_util::future::join_all((0..8).map(|_| postgres.open())).await;
    stores[0].commit(vec![put("a", 1, "a")]).await.unwrap();
    assert_eq!(scan(&*stores[7], b"").await.len(), 1);
}

/// Opens the store at a URL, and checks that it saves.
async fn expect_saving(postgres: &Postgres, url: &str) -> Arc<dyn Store> {
    let store = postgres.open_url(url).await.unwrap_or_else(|error| panic!("{url}: {error}"));
    assert_eq!(store.commit(vec![put("a", 1, url.to_owned())]).await.map(|committed| committed.stored), Ok(1), "{url}");
    store
}

/// The client must hash the certificate with the function of its signature, or the server refuses the login.
#[tokio::test]
#[ignore = "needs PostgreSQL and OpenSSL"]
async fn channel_binding_works_with_every_usual_signature() {
    let postgres = Postgres::start_alone().await;
    let url = postgres.url("127.0.0.1", "?sslmode=require&channel_binding=require");
    let signatures = [
        "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -sha256",
        "-newkey ec -pkeyopt ec_paramgen_curve:P-384 -sha384",
        "-newkey rsa:2048 -sha256",
        "-key server.key -sha512",
        "-key server.key -sha384 -sigopt rsa_padding_mode:pss",
    ];
    for signature in signatures {
        let mut openssl = command("openssl");
        openssl.args("req -x509 -nodes -subj /CN=localhost -keyout server.key -out server.pem".split(' '));
        let output = openssl.args(signature.split(' ')).current_dir(&postgres.server.folder).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        postgres.restart().await;
        expect_saving(&postgres, &format!("{url}&application_name={}", signature.replace(' ', "_"))).await;
    }
    let plain = postgres.open_url(&url.replace("sslmode=require", "sslmode=disable")).await.unwrap_err();
    assert!(plain.to_string().contains("channel binding"), "{plain}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn unix_socket_works_in_each_spelling() {
    let postgres = Postgres::start().await;
    let folder = postgres.server.folder.path().display().to_string();
    let port = postgres.server.port;
    let urls = [
        format!("postgres://postgres:open%20sesame@/postgres?host={folder}&port={port}"),
        format!("postgres:///postgres?host={folder}&port={port}&user=postgres&password=open%20sesame&sslmode=require"),
        postgres.url(&folder.replace('/', "%2F"), ""),
    ];
    for url in urls {
        expect_saving(&postgres, &url).await;
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn client_certificate_replaces_the_password() {
    let postgres = Postgres::start_alone().await;
    let folder = postgres.server.folder.path();
    // The certificate of the server is also a valid certificate of a client.
    fs::write(folder.join("data/pg_hba.conf"), "hostssl all all 127.0.0.1/32 trust clientcert=verify-ca\n").unwrap();
    postgres.restart().await;
    let url = format!("postgres://postgres@127.0.0.1:{}/postgres?sslmode=require", postgres.server.port);
    let error = postgres.open_url(&url).await.unwrap_err();
    assert!(error.to_string().contains("requires a valid client certificate"), "{error}");
    expect_saving(&postgres, &format!("{url}&sslcert={0}/server.pem&sslkey={0}/server.key", folder.display())).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn new_connection_uses_the_renewed_certificates() {
    let postgres = Postgres::start_alone().await;
    let folder = postgres.server.folder.path();
    fs::write(folder.join("data/pg_hba.conf"), "hostssl all all 127.0.0.1/32 trust clientcert=verify-ca\n").unwrap();
    postgres.restart().await;
    let url = format!("postgres://postgres@localhost:{}/postgres", postgres.server.port);
    let config = PostgresConfig::new(with_certificates(&url, folder));
    let by_settings = tickwire_store::open(StoreConfig::Postgres(config)).await.unwrap();
    let options = format!("sslmode=require&sslcert={0}/server.pem&sslkey={0}/server.key", folder.display());
    let by_url = expect_saving(&postgres, &format!("{url}?{options}")).await;

    write_certificates(folder);
    postgres.restart().await;
    for store in [by_settings, by_url] {
        // The first request may still use the closed connection.
        store.status().await.ok();
        store.commit(vec![put("b", 1, "b")]).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn primary_is_found_among_several_hosts_also_after_a_failover() {
    let postgres = Postgres::start_alone().await;
    postgres.open().await.commit(vec![put("old", 1, "old")]).await.unwrap();
    let standby = postgres.server.start_standby().await;
    let url = postgres.url(&format!("127.0.0.1:{},127.0.0.1", standby.port), "");
    let store = expect_saving(&postgres, &url).await;

    let only_standby = postgres.open_url(&standby.url()).await.unwrap();
    // Replication is asynchronous. Rows that have not reached the standby are lost in a failover.
    let replicated = async {
        while scan(&*only_standby, b"").await.len() < 2 {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(60), replicated).await.expect("the standby gets both values");
    let error = only_standby.commit(vec![put("b", 1, "b")]).await.unwrap_err();
    assert!(error.to_string().contains("The server is a standby"), "{error}");

    drop(postgres.server.process.lock().await.take());
    standby.execute("SELECT pg_promote()");
    // The first request may still use the closed connection.
    store.status().await.ok();
    store.commit(vec![put("b", 1, "b")]).await.unwrap();
    assert_eq!(scan(&*only_standby, b"").await.len(), 3);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn frozen_primary_does_not_block_the_failover() {
    let postgres = Postgres::start_alone().await;
    let standby = postgres.server.start_standby().await;
    standby.execute("SELECT pg_promote()");
    let hosts = format!("127.0.0.1:{},127.0.0.1:{}", postgres.server.port, standby.port);
    let url = format!("postgres://postgres:open%20sesame@{hosts}/postgres?connect_timeout=6");

    let primary = postgres.server.process.lock().await.take().unwrap();
    primary.signal("-STOP");
    let opened = postgres.open_url(&url).await;
    primary.signal("-CONT");

    opened.unwrap().commit(vec![put("a", 1, "a")]).await.unwrap();
    assert_eq!(scan(&*postgres.open_url(&standby.url()).await.unwrap(), b"").await.len(), 1);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn role_without_rights_gets_the_sql_that_it_needs() {
    let postgres = Postgres::start().await;
    let server = &postgres.server;
    let url = format!("postgres://guest:secret@127.0.0.1:{}/postgres", server.port);
    server.execute("CREATE ROLE guest LOGIN PASSWORD 'secret'");
    let error = postgres.open_url(&url).await.unwrap_err();
    assert!(matches!(error, StoreError::Refused { .. }), "{error:?}");
    let message = error.to_string();
    server.execute(&message[message.find("CREATE SCHEMA").unwrap()..]);
    expect_saving(&postgres, &url).await;
}

/// The other ways that the manual names.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn owner_of_a_database_and_role_with_rights_on_the_table_can_save() {
    let postgres = Postgres::start().await;
    let server = &postgres.server;
    server.execute("CREATE ROLE tickwire LOGIN PASSWORD 'secret'");
    server.execute("CREATE DATABASE tickwire OWNER tickwire");
    expect_saving(&postgres, &format!("postgres://tickwire:secret@127.0.0.1:{}/tickwire", server.port)).await;

    postgres.open().await;
    server.execute(&format!("GRANT SELECT, INSERT, UPDATE, DELETE ON {} TO tickwire", postgres.table));
    let url = format!("postgres://tickwire:secret@127.0.0.1:{}/postgres", server.port);
    assert_eq!(expect_saving(&postgres, &url).await.status().await.unwrap().entries, 1);
}
