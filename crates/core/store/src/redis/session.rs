//! Connects to the server that has the keys, and checks their format.

use std::{
    borrow::Cow,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use redis::{
    AsyncConnectionConfig, Client, ClientTlsConfig, Cmd, ConnectionAddr, ConnectionInfo, ErrorKind, FromRedisValue,
    RedisError, ServerErrorKind, TlsCertificates, aio::MultiplexedConnection,
};
use tickwire_trust::{ClientTls, TlsContents};

use super::{cluster, parse, scripts};
use crate::{
    RedisConfig, SecretUrl, StoreError,
    blocking::blocking,
    connection::{ANSWER_TIMEOUT, Connection},
    format::FormatVersions,
    tls,
};

/// The format that this program writes, which has checksums. Raise it with every change of the keys or of their
/// contents.
const NEWEST: FormatVersions = FormatVersions { format: 2, oldest_reader: 2, oldest_version: Cow::Borrowed("0.7.0") };

/// The driver does not say whether the server has closed a connection. So a connection that was idle for this long is checked before it is used.
const IDLE_MAX: Duration = Duration::from_secs(1);

/// The servers of a cluster can disagree for a moment, and then name each other.
const REDIRECTS_MAX: usize = 4;

/// A server, or a cluster of servers. It has no `Debug`, because it contains the password.
pub(super) struct Server {
    url: SecretUrl,
    /// The server of the URL, with the password.
    info: ConnectionInfo,
    tls: ClientTls,
    /// The servers of its cluster at the last connection. They name the successor if the server of the URL fails.
    members: Mutex<Vec<ConnectionAddr>>,
    pub(super) format_key: String,
    /// How often the server was empty when a connection began.
    resets: AtomicU64,
    /// The server, for messages.
    pub(super) place: String,
    /// The address without user and password, with the prefix.
    pub(super) name: String,
}

/// An open connection.
#[derive(Debug)]
pub(super) struct Session {
    connection: MultiplexedConnection,
    pub(super) versions: FormatVersions,
    last_used: Instant,
}

impl Server {
    /// It reads files, so it blocks.
    pub(super) fn new(config: &RedisConfig) -> Result<Self, StoreError> {
        let info = parse(&config.url)?;
        let place = format!("Redis at {}", info.addr());
        let name = format!("{}/{}/{}", info.addr(), info.redis_settings().db(), config.prefix);
        let tls = config.url.tls().clone();
        let contents = tls.read().map_err(tls::misconfigured)?;
        client(info.clone(), &contents).map_err(|error| explain(&place, &error))?;

        let format_key = format!("{{{}}}:format", config.prefix);
        Ok(Self {
            url: config.url.clone(),
            info,
            tls,
            members: Mutex::default(),
            format_key,
            resets: AtomicU64::new(0),
            place,
            name,
        })
    }

    pub(super) fn resets(&self) -> u64 {
        self.resets.load(Ordering::Relaxed)
    }

    /// Connects to the server that has the keys.
    pub(super) async fn connect(&self) -> Result<Session, StoreError> {
        let files = self.tls.clone();
        let contents = blocking(move || Ok(files.read())).await?;
        let contents = contents.map_err(|error| tls::unavailable(&self.place, &error))?;

        let (mut address, mut opened) = self.open_any(&contents).await;
        for _ in 0..REDIRECTS_MAX {
            let Some(next) = opened.as_ref().err().and_then(|error| cluster::moved_to(error, &address)) else { break };
            opened = self.open(&next, &contents).await;
            address = next;
        }
        let mut session = opened.map_err(|error| explain(&self.place_of(&address), &error))?;
        session.versions.check(&NEWEST, &self.place)?;
        let members = cluster::members(&mut session.connection, &address).await;
        *self.members.lock() = members;
        Ok(session)
    }

    /// Asks the server of the URL. If it cannot be reached, the first server of its cluster that can.
    async fn open_any(&self, tls: &TlsContents) -> (ConnectionAddr, Result<Session, RedisError>) {
        let is_unreachable = |opened: &Result<_, RedisError>| opened.as_ref().is_err_and(RedisError::is_io_error);
        let first = self.info.addr();
        let opened = self.open(first, tls).await;
        if is_unreachable(&opened) {
            let members = self.members.lock().clone();
            for member in members.into_iter().filter(|member| member != first) {
                let opened = self.open(&member, tls).await;
                if !is_unreachable(&opened) {
                    return (member, opened);
                }
            }
        }
        (first.clone(), opened)
    }

    /// The settings of the start, with the user and the password that the file of the URL has now.
    async fn current_info(&self) -> ConnectionInfo {
        let database = |info: &ConnectionInfo| (info.addr().to_string(), info.redis_settings().db());
        let mut listed = self.url.read_again().await.into_iter().filter_map(|url| parse(&url).ok());
        let current = listed.find(|info| database(info) == database(&self.info));
        self.info.clone().set_redis_settings(current.as_ref().unwrap_or(&self.info).redis_settings().clone())
    }

    async fn open(&self, address: &ConnectionAddr, tls: &TlsContents) -> Result<Session, RedisError> {
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(Duration::from_secs(10)))
            .set_response_timeout(Some(ANSWER_TIMEOUT));
        let client = client(self.current_info().await.set_addr(address.clone()), tls)?;
        let mut connection = Box::pin(client.get_multiplexed_async_connection_with_config(&config)).await?;
        let mut command = redis::cmd("EVAL");
        command.arg(scripts::OPEN).arg(1).arg(&self.format_key).arg(NEWEST.format).arg(NEWEST.oldest_reader);
        command.arg(&*NEWEST.oldest_version);
        type Versions = (u32, u32, String);
        let (is_new, (format, oldest_reader, oldest_version)): (bool, Versions) =
            command.query_async(&mut connection).await?;
        self.resets.fetch_add(u64::from(is_new), Ordering::Relaxed);
        let versions = FormatVersions { format, oldest_reader, oldest_version: oldest_version.into() };
        Ok(Session { connection, versions, last_used: Instant::now() })
    }

    /// Runs a command. If the keys have moved, it replaces the session with one at their new server.
    pub(super) async fn query<T: FromRedisValue>(&self, session: &mut Session, command: &Cmd) -> Result<T, StoreError> {
        let result = match session.query(command).await {
            Err(error) if cluster::is_moved(&error) => {
                *session = self.connect().await?;
                session.query(command).await
            }
            result => result,
        };
        result.map_err(|error| explain(&self.place, &error))
    }

    /// Turns on checksums in a store of format 1. Only a commit calls it, because readers must change nothing.
    pub(super) async fn raise_format(&self, session: &mut Session) -> Result<(), StoreError> {
        if session.versions.format >= NEWEST.format {
            return Ok(());
        }

        let mut command = redis::cmd("EVAL");
        command.arg(scripts::RAISE).arg(1).arg(&self.format_key).arg(NEWEST.format).arg(NEWEST.oldest_reader);
        self.query::<()>(session, command.arg(&*NEWEST.oldest_version)).await?;
        session.versions = NEWEST;
        Ok(())
    }

    /// Runs a command that saving does not need. `None` if the server does not know it, or does not allow it.
    pub(super) async fn query_optional<T: FromRedisValue>(
        &self,
        session: &mut Session,
        command: &Cmd,
    ) -> Result<Option<T>, StoreError> {
        match session.query(command).await {
            Ok(answer) => Ok(Some(answer)),
            // Only the answers of a server have a code.
            Err(error) if error.code().is_some() => Ok(None),
            Err(error) => Err(explain(&self.place, &error)),
        }
    }

    fn place_of(&self, address: &ConnectionAddr) -> String {
        if address == self.info.addr() {
            return self.place.clone();
        }
        format!("{} (server {address} of its cluster)", self.place)
    }
}

impl Session {
    async fn query<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<T, RedisError> {
        let result = command.query_async(&mut self.connection).await;
        self.last_used = Instant::now();
        result
    }
}

impl Connection for Session {
    async fn is_open(&self) -> bool {
        self.last_used.elapsed() < IDLE_MAX || redis::cmd("PING").exec_async(&mut self.connection.clone()).await.is_ok()
    }
}

fn client(info: ConnectionInfo, tls: &TlsContents) -> Result<Client, RedisError> {
    if !matches!(info.addr(), ConnectionAddr::TcpTls { .. }) {
        return Client::open(info);
    }

    let root_cert = tls.ca.as_ref().map(|ca| ca.pem.clone());
    let identity = tls.identity.clone();
    let client_tls = identity.map(|it| ClientTlsConfig { client_cert: it.cert.pem, client_key: it.key.pem });
    Client::build_with_tls(info, TlsCertificates { client_tls, root_cert })
}

fn explain(place: &str, error: &RedisError) -> StoreError {
    let place = place.to_owned();
    let reason = error.to_string();
    match (error.kind(), error.code()) {
        (ErrorKind::AuthenticationFailed | ErrorKind::Server(ServerErrorKind::NoPerm), _)
        | (_, Some("NOAUTH" | "WRONGPASS")) => StoreError::Refused { place, reason },
        (_, Some("OOM")) => StoreError::Full { place, reason },
        _ => StoreError::Unavailable { place, reason },
    }
}
