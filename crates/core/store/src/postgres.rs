//! Keeps state in a table of PostgreSQL.

mod address;
mod certificate;
mod channel_binding;
mod checksum;
mod hosts;
mod options;
mod session;
mod table;
mod tls;

use std::{
    collections::BTreeSet,
    iter,
    sync::atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::BoxStream};
use tokio_postgres::{
    error::SqlState,
    types::{ToSql, Type},
};

use self::{
    address::Address,
    checksum::Checksums,
    session::{Server, Session},
    table::read_row,
};
use crate::{
    Change, Committed, Entry, PostgresConfig, SecretUrl, Status, Store, StoreError, StoreStamp, Warning,
    batch::Batch,
    blocking::blocking,
    connection::Reconnecting,
    damage::{self, CheckedRow, DamagedRows},
    pages::{self, KeyRange, Order, PageRequest},
    store::{ReadKeys, with_entries},
};

/// How often a commit is repeated that waited for another one while that waited for it.
const DEADLOCKS_MAX: usize = 5;

/// Parameters of a query with their types. Without the types, the driver would prepare a statement.
type Parameters<'a> = &'a [(&'a (dyn ToSql + Sync), Type)];

/// Reads an address.
pub(crate) fn check_address(url: &SecretUrl) -> Result<(), StoreError> {
    Address::parse(url).map(|_| ())
}

/// The server of a URL, for messages.
pub(crate) fn place(url: &SecretUrl) -> String {
    Address::parse(url).map_or_else(|_| "PostgreSQL".to_owned(), |address| address.place)
}

/// A store in a database.
#[derive(Debug)]
pub(crate) struct PostgresStore {
    server: Server,
    session: Reconnecting<Session>,
    damaged: DamagedRows,
    /// An attempt to add checksums makes other nodes wait, so each process has only one.
    has_tried_upgrade: AtomicBool,
}

impl PostgresStore {
    pub(crate) async fn new(config: PostgresConfig) -> Result<Self, StoreError> {
        let server = blocking(move || Server::new(&config)).await?;
        Ok(Self {
            server,
            session: Reconnecting::default(),
            damaged: DamagedRows::default(),
            has_tried_upgrade: AtomicBool::new(false),
        })
    }

    /// Connects, and creates the table if it is missing. Otherwise, the first request does that.
    pub(crate) async fn connect(&self) -> Result<(), StoreError> {
        self.run(async |_| Ok(())).await
    }

    /// The address without user and password.
    pub(crate) fn name(&self) -> &str {
        &self.server.name
    }

    async fn run<T>(
        &self,
        request: impl AsyncFnOnce(&Session) -> Result<T, tokio_postgres::Error>,
    ) -> Result<T, StoreError> {
        let connect = async || self.server.connect().await;
        let request = async |session: &mut Session| request(session).await.map_err(|error| self.server.explain(&error));
        self.session.run(&self.server.place, connect, request).await
    }

    async fn page(
        &self,
        PageRequest { range, order, entries_max }: PageRequest,
    ) -> Result<Vec<CheckedRow>, StoreError> {
        let (start, end) = (&*range.start, range.end.as_deref());
        let limit = i64::try_from(entries_max).unwrap_or(i64::MAX);
        let parameters: Parameters<'_> = &[(&start, Type::BYTEA), (&end, Type::BYTEA), (&limit, Type::INT8)];
        let query = match order {
            Order::Ascending => &self.server.queries.page,
            Order::Descending => &self.server.queries.page_back,
        };

        self.run(async |session| {
            session.client.batch_execute(table::BEGIN_SCAN).await?;
            let rows = session.client.query_typed(query, parameters).await?;
            session.client.batch_execute("COMMIT").await?;
            rows.iter().map(read_row).collect()
        })
        .await
    }

    async fn read(&self, keys: BTreeSet<Bytes>) -> Result<ReadKeys, StoreError> {
        let listed: Vec<&[u8]> = keys.iter().map(|key| &**key).collect();
        let parameters: Parameters<'_> = &[(&listed, Type::BYTEA_ARRAY)];
        let rows = self.run(async |session| {
            session.client.query_typed(&self.server.queries.read, parameters).await?.iter().map(read_row).collect()
        });
        let entries = self.damaged.keep_intact(rows.await?);
        Ok(with_entries(keys, entries))
    }

    async fn apply(&self, batch: &Batch) -> Result<Committed, StoreError> {
        if batch.changes.is_empty() {
            return Ok(batch.committed(0));
        }

        let encoded = |(key, stamp): (_, StoreStamp)| (key, stamp.to_bytes().to_vec());
        let (deleted, deleted_stamps): (Vec<&[u8]>, Vec<_>) = batch.deleted().map(encoded).unzip();
        let (replaced, replaced_stamps): (Vec<&[u8]>, Vec<_>) = batch.replaced().map(encoded).unzip();
        let (keys, stamps): (Vec<&[u8]>, Vec<_>) = batch.puts().map(|(key, stamp, _)| encoded((key, stamp))).unzip();
        let values: Vec<&[u8]> = batch.puts().map(|(_, _, value)| value).collect();
        let parameters: [&(dyn ToSql + Sync); 7] =
            [&deleted, &deleted_stamps, &keys, &stamps, &values, &replaced, &replaced_stamps];
        let parameters: Vec<_> = parameters.into_iter().zip(iter::repeat(Type::BYTEA_ARRAY)).collect();
        let stored = self.run(async |session| {
            self.upgrade(session).await;

            let commit = match session.checksums {
                Checksums::Unsupported => &self.server.queries.unchecked_commit,
                Checksums::Addable | Checksums::Supported => &self.server.queries.commit,
            };
            let mut deadlocks = 0;
            loop {
                let result = session.client.execute_typed(commit, &parameters).await;
                let is_deadlock =
                    |error: &tokio_postgres::Error| error.code() == Some(&SqlState::T_R_DEADLOCK_DETECTED);
                if deadlocks == DEADLOCKS_MAX || !result.as_ref().is_err_and(is_deadlock) {
                    return result;
                }
                deadlocks += 1;
            }
        });
        Ok(batch.committed(usize::try_from(stored.await?).unwrap_or(usize::MAX)))
    }

    /// Adds checksums to the table of an earlier release. Only a commit does so, since readers must change nothing.
    async fn upgrade(&self, session: &Session) {
        if session.checksums == Checksums::Addable && !self.has_tried_upgrade.swap(true, Ordering::Relaxed) {
            // The table works without them, and the server logs the reason.
            session.client.batch_execute(&checksum::upgrade(&self.server.queries.table)).await.ok();
        }
    }

    /// Whether a table without checksums waits for an operator to add them.
    fn needs_operator(&self, session: &Session) -> bool {
        match session.checksums {
            Checksums::Unsupported => false,
            Checksums::Addable => self.has_tried_upgrade.load(Ordering::Relaxed),
            Checksums::Supported => true,
        }
    }

    async fn read_status(&self) -> Result<Status, StoreError> {
        self.run(async |session| {
            let row = session.client.query_typed_one(&self.server.queries.status, &[]).await?;
            let number = |column| u64::try_from(row.get::<_, i64>(column)).unwrap_or_default();
            let mut warnings = Vec::from_iter(damage::warning(self.damaged.count()));
            if !row.get::<_, bool>(3) && self.needs_operator(session) {
                warnings.push(Warning::NoChecksums);
            }

            Ok(Status {
                entries: number(0),
                bytes: number(1),
                file_bytes: number(2),
                format: session.versions.format,
                oldest_version: session.versions.oldest_version.clone().into_owned(),
                warnings,
                resets: 0,
                returned_databases: 0,
            })
        })
        .await
    }
}

impl Store for PostgresStore {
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
        self.read_status().boxed()
    }

    fn check(&self) -> BoxFuture<'_, Result<Vec<String>, StoreError>> {
        let pages = pages::scan(PageRequest::ascending(KeyRange::with_prefix(b"")), |request| self.page(request));
        self.damaged.list(&self.server.place, pages).boxed()
    }

    fn damaged_rows(&self) -> u64 {
        self.damaged.count()
    }

    fn compact(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        // The server does it (autovacuum).
        async { Ok(()) }.boxed()
    }
}
