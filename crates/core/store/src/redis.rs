//! Keeps state in Redis or Valkey.

mod cache;
mod cluster;
mod packed;
mod scripts;
mod session;

use std::{
    collections::BTreeSet,
    fmt::{self, Debug, Formatter},
};

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::BoxStream};
use redis::{Cmd, ConnectionAddr, ConnectionInfo, FromRedisValue, IntoConnectionInfo};

pub use self::cache::{CachedValue, RedisCache};
use self::{
    packed::{PackedChange, add_changes},
    session::{Server, Session},
};
use crate::{
    Change, Committed, Entry, RedisConfig, SecretUrl, Status, Store, StoreError, StoreStamp, Warning,
    batch::Batch,
    blocking::blocking,
    connection::Reconnecting,
    damage::{self, CheckedRow, DamagedRows},
    pages::{self, BYTES_MAX, KeyRange, Order, PageRequest},
    store::{ReadKeys, with_entries},
};

/// The number of entries from which the server estimates the size of all.
const SIZE_SAMPLES: u32 = 1000;

/// Serverless caches refuse commands with more than 3,999 arguments.
const KEYS_PER_READ: usize = 1000;

/// The server of a URL, for messages.
pub(crate) fn place(url: &SecretUrl) -> String {
    url.expose().into_connection_info().map_or_else(|_| "Redis".to_owned(), |info| format!("Redis at {}", info.addr()))
}

/// A store in a server.
pub(crate) struct RedisStore {
    server: Server,
    keys: Keys,
    session: Reconnecting<Session>,
    damaged: DamagedRows,
}

/// The names of the keys in the server. All have the same hash tag.
#[derive(Debug)]
struct Keys {
    values: String,
    keys: String,
}

impl RedisStore {
    pub(crate) async fn new(config: RedisConfig) -> Result<Self, StoreError> {
        let key = |name| format!("{{{}}}:{name}", config.prefix);
        let keys = Keys { values: key("values"), keys: key("keys") };
        let server = blocking(move || Server::new(&config)).await?;
        Ok(Self { server, keys, session: Reconnecting::default(), damaged: DamagedRows::default() })
    }

    /// Connects. Otherwise, the first request does that.
    pub(crate) async fn connect(&self) -> Result<(), StoreError> {
        self.run(async |_| Ok(())).await
    }

    /// The address without user and password.
    pub(crate) fn name(&self) -> &str {
        &self.server.name
    }

    async fn run<T>(&self, request: impl AsyncFnOnce(&mut Session) -> Result<T, StoreError>) -> Result<T, StoreError> {
        self.session.run(&self.server.place, async || self.server.connect().await, request).await
    }

    async fn query<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, StoreError> {
        self.run(async |session| self.server.query(session, command).await).await
    }

    fn script(&self, script: &str) -> Cmd {
        let mut command = redis::cmd("EVAL");
        command.arg(script).arg(3).arg(&self.keys.values).arg(&self.keys.keys).arg(&self.server.format_key);
        command
    }

    async fn page(
        &self,
        PageRequest { range, order, entries_max }: PageRequest,
    ) -> Result<Vec<CheckedRow>, StoreError> {
        let start = [b"[", &*range.start].concat();
        let end = range.end.map_or(b"+".to_vec(), |end| [b"(", &*end].concat());

        let mut command = self.script(scripts::PAGE);
        match order {
            Order::Ascending => command.arg("ZRANGEBYLEX").arg(start).arg(end),
            Order::Descending => command.arg("ZREVRANGEBYLEX").arg(end).arg(start),
        };
        command.arg(entries_max).arg(BYTES_MAX);
        self.query_rows(&command).await
    }

    async fn query_rows(&self, command: &Cmd) -> Result<Vec<CheckedRow>, StoreError> {
        let fields: Vec<Bytes> = self.query(command).await?;
        let read_row = |[key, stored, state]: &[Bytes; 3]| CheckedRow {
            entry: read_entry(key.clone(), stored.clone()),
            is_damaged: state == "damaged",
        };
        Ok(fields.as_chunks().0.iter().map(read_row).collect())
    }

    async fn read(&self, keys: BTreeSet<Bytes>) -> Result<ReadKeys, StoreError> {
        let mut entries = Vec::new();
        for some in Vec::from_iter(&keys).chunks(KEYS_PER_READ) {
            let mut command = self.script(scripts::READ);
            for &key in some {
                command.arg(&**key);
            }

            entries.extend(self.damaged.keep_intact(self.query_rows(&command).await?));
        }
        Ok(with_entries(keys, entries))
    }

    async fn apply(&self, batch: &Batch) -> Result<Committed, StoreError> {
        if batch.changes.is_empty() {
            return Ok(batch.committed(0));
        }

        let changes = batch.changes.iter().map(|(key, change)| PackedChange {
            key,
            newest_replaced: change.newest_replaced,
            put: change.put.as_ref().map(|(stamp, value)| (*stamp, &**value)),
            text: &[],
        });
        let mut command = self.script(scripts::COMMIT);
        add_changes(&mut command, changes);
        let stored = self.run(async |session| {
            self.server.raise_format(session).await?;
            self.server.query(session, &command).await
        });
        Ok(batch.committed(stored.await?))
    }

    async fn read_status(&self, session: &mut Session) -> Result<Status, StoreError> {
        let entries = self.server.query(session, redis::cmd("HLEN").arg(&self.keys.values)).await?;
        let bytes = self.read_size(session).await?;
        let memory = self.read_info(session, "memory").await?;
        let persistence = self.read_info(session, "persistence").await?;
        Ok(Status {
            entries,
            bytes,
            file_bytes: bytes,
            format: session.versions.format,
            oldest_version: session.versions.oldest_version.clone().into_owned(),
            warnings: warnings(&memory, &persistence)
                .into_iter()
                .chain(damage::warning(self.damaged.count()))
                .collect(),
            resets: self.server.resets(),
            returned_databases: 0,
        })
    }

    /// The bytes of all entries, estimated from some of them.
    async fn read_size(&self, session: &mut Session) -> Result<u64, StoreError> {
        let mut bytes = 0;
        for key in [&self.keys.values, &self.keys.keys] {
            let mut usage = redis::cmd("MEMORY");
            usage.arg("USAGE").arg(key).arg("SAMPLES").arg(SIZE_SAMPLES);
            let Some(size) = self.server.query_optional::<Option<u64>>(session, &usage).await? else {
                let size = self.server.query_optional(session, self.script(scripts::SIZE).arg(SIZE_SAMPLES)).await?;
                return Ok(size.unwrap_or_default());
            };
            bytes += size.unwrap_or_default();
        }
        Ok(bytes)
    }

    /// A section of `INFO`. It is empty if the user may not read it: the usual rule `-@dangerous` forbids that.
    async fn read_info(&self, session: &mut Session, section: &str) -> Result<String, StoreError> {
        Ok(self.server.query_optional(session, redis::cmd("INFO").arg(section)).await?.unwrap_or_default())
    }
}

impl Store for RedisStore {
    fn scan_range(&self, range: KeyRange) -> BoxStream<'_, Result<Vec<Entry>, StoreError>> {
        self.damaged.filter(pages::scan(PageRequest::ascending(range), |request| self.page(request))).boxed()
    }

    fn scan_back(&self, range: KeyRange, entries: usize) -> BoxStream<'_, Result<Vec<Entry>, StoreError>> {
        self.damaged.filter(pages::scan(PageRequest::descending(range, entries), |request| self.page(request))).boxed()
    }

    fn read_keys(&self, keys: BTreeSet<Bytes>) -> BoxFuture<'_, Result<ReadKeys, StoreError>> {
        self.read(keys).boxed()
    }

    fn commit(&self, changes: Vec<Change>) -> BoxFuture<'_, Result<Committed, StoreError>> {
        async { self.apply(&Batch::new(changes)?).await }.boxed()
    }

    fn status(&self) -> BoxFuture<'_, Result<Status, StoreError>> {
        self.run(async |session| self.read_status(session).await).boxed()
    }

    fn check(&self) -> BoxFuture<'_, Result<Vec<String>, StoreError>> {
        let pages = pages::scan(PageRequest::ascending(KeyRange::with_prefix(b"")), |request| self.page(request));
        self.damaged.list(&self.server.place, pages).boxed()
    }

    fn damaged_rows(&self) -> u64 {
        self.damaged.count()
    }

    fn compact(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        // The server reuses its memory at once.
        async { Ok(()) }.boxed()
    }
}

impl Debug for RedisStore {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("RedisStore")
            .field("place", &self.server.place)
            .field("keys", &self.keys)
            .finish_non_exhaustive()
    }
}

/// Reads an address.
pub(crate) fn check_address(url: &SecretUrl) -> Result<(), StoreError> {
    parse(url).map(|_| ())
}

fn parse(url: &SecretUrl) -> Result<ConnectionInfo, StoreError> {
    // The parts of the URL are not repeated in errors, because a password that is not encoded can end up in any of them.
    let malformed = || {
        let expected = "expected redis://USER:PASSWORD@HOST:PORT/NUMBER, or rediss:// with TLS. Encode special characters of the password, such as \
                        %40 for @";
        StoreError::Config(format!("the URL of Redis cannot be read: {expected}"))
    };
    let has_tls_files = url.tls().is_set();
    let url = url.expose();
    let info = url.into_connection_info().map_err(|_| malformed())?;
    // A password with a slash ends the host too early.
    if url.contains('@') && info.redis_settings().password().is_none() && info.redis_settings().username().is_none() {
        return Err(malformed());
    }
    if has_tls_files && !matches!(info.addr(), ConnectionAddr::TcpTls { .. }) {
        let problem = "the URL of Redis does not use TLS; begin it with rediss://, or remove the settings of tls";
        return Err(StoreError::Config(problem.to_owned()));
    }
    Ok(info)
}

fn read_entry(key: Bytes, mut stored: Bytes) -> Entry {
    let value = stored.split_off(stored.len().min(StoreStamp::LEN));
    // A shorter stamp was not written by this program. The oldest possible stamp lets any put replace it.
    Entry { key, stamp: StoreStamp::from_bytes(&stored).unwrap_or_default(), value }
}

/// Reasons for an alert in the server's own description.
fn warnings(memory: &str, persistence: &str) -> Vec<Warning> {
    let field = |info: &str, name: &str| {
        let mut lines = info.lines().filter_map(|line| line.split_once(':'));
        lines.find(|(found, _)| *found == name).map(|(_, value)| value.trim().to_owned())
    };
    let mut warnings = Vec::new();
    // The other policies evict only keys with a time to live, which these have not.
    if let Some(policy) = field(memory, "maxmemory_policy").filter(|policy| policy.starts_with("allkeys")) {
        warnings.push(Warning::EvictsKeys { policy });
    }
    if field(persistence, "aof_enabled").as_deref() == Some("0") {
        warnings.push(Warning::NoAppendOnlyFile);
    }
    warnings
}
