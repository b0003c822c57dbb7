//! Connects to the server, and finds or creates the table.

use std::{error::Error, iter, sync::Arc};

use futures_util::FutureExt;
use tickwire_trust::TlsError;
use tokio::task::JoinSet;
use tokio_postgres::{Client, Config, error::SqlState, types::Type};

use super::{
    address::Address,
    certificate::client_config,
    checksum::Checksums,
    hosts::{ConnectError, HostSearch},
    table::{Queries, WRITTEN, read_versions},
    tls::Tls,
};
use crate::{
    PostgresConfig, SecretUrl, StoreError, blocking::blocking, connection::Connection, format::FormatVersions, tls,
};

/// Advice for a server that fails a check that the operator has not asked for.
const IMPLIED_CHECK: &str = "A server on another machine needs TLS and a trusted certificate for its host name. Name its \
    CA by adding sslmode=verify-full&sslrootcert=FILE to the URL. On a network that you trust, add sslmode=require to skip \
    the check, or sslmode=disable if the server has no TLS";

/// A server, and the table in it.
#[derive(Debug)]
pub(super) struct Server {
    url: SecretUrl,
    address: Address,
    hosts: HostSearch,
    pub(super) queries: Queries,
    /// The server and the table, for messages.
    pub(super) place: String,
    /// The server, the database and the table. It decides which keys belong here if several databases share them, so it must not change.
    pub(super) name: String,
}

/// An open connection.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) client: Client,
    pub(super) versions: FormatVersions,
    pub(super) checksums: Checksums,
    /// The task that reads and writes the socket. It ends with the connection.
    _driver: JoinSet<()>,
}

impl Server {
    /// It reads files, so it blocks.
    pub(super) fn new(config: &PostgresConfig) -> Result<Self, StoreError> {
        let address = Address::parse(&config.url)?;
        let queries = Queries::new(&config.table)?;
        client_config(&address).map_err(|error| match error {
            TlsError::NoAuthorities if address.is_check_implied => {
                StoreError::Config(format!("{error}. {IMPLIED_CHECK}"))
            }
            error => tls::misconfigured(error),
        })?;
        let place = format!("{}, table {}", address.place, queries.table);
        let name = format!("{}/{}", address.name, config.table);
        Ok(Self { url: config.url.clone(), address, hosts: HostSearch::default(), queries, place, name })
    }

    /// Connects, and creates the table if it is missing.
    pub(super) async fn connect(&self) -> Result<Session, StoreError> {
        let config = self.current_config().await;
        let tls = &self.current_tls().await?;
        let connect = |host: Config| async move { host.connect(tls.clone()).await };
        let (client, connection) = self.hosts.connect(config, connect).await.map_err(|error| match error {
            ConnectError::Driver(error) => self.explain(&error),
            ConnectError::Timeout(limit) => {
                let reason = format!("no answer within {} s", limit.as_secs());
                StoreError::Unavailable { place: self.place.clone(), reason }
            }
        })?;

        let mut driver = JoinSet::new();
        // The request that waits for an answer gets the error as well.
        driver.spawn(connection.map(drop));
        let (versions, checksums) = match self.find_table(&client).await? {
            Some(found) => found,
            None => {
                client.batch_execute(&self.queries.create).await.map_err(|error| self.explain_creation(&error))?;
                self.find_table(&client).await?.unwrap_or((WRITTEN, Checksums::Supported))
            }
        };
        versions.check(&WRITTEN, &self.place)?;
        Ok(Session { client, versions, checksums, _driver: driver })
    }

    /// The settings of the start, with the user and the password that the file of the URL has now.
    async fn current_config(&self) -> Config {
        let mut addresses = self.url.read_again().await.into_iter().filter_map(|url| Address::parse(&url).ok());
        let mut config = self.address.config.clone();
        if let Some(current) = addresses.find(|address| address.name == self.address.name) {
            if let Some(user) = current.config.get_user() {
                config.user(user);
            }
            if let Some(database) = current.config.get_dbname() {
                config.dbname(database);
            }
            if let Some(password) = current.config.get_password() {
                config.password(password);
            }
        }
        config
    }

    async fn current_tls(&self) -> Result<Tls, StoreError> {
        let address = self.address.clone();
        let config = blocking(move || Ok(client_config(&address))).await?;
        Ok(Tls(Arc::new(config.map_err(|error| tls::unavailable(&self.place, &error))?)))
    }

    /// `None` if the table is missing.
    async fn find_table(&self, client: &Client) -> Result<Option<(FormatVersions, Checksums)>, StoreError> {
        let row = client.query_typed_one(&self.queries.find, &[(&self.queries.table, Type::TEXT)]).await;
        let row = row.map_err(|error| self.explain(&error))?;
        if !row.get::<_, bool>(0) {
            return Ok(None);
        }

        let checksums = match (row.get(2), row.get(3)) {
            (false, _) => Checksums::Unsupported,
            (true, true) => Checksums::Addable,
            (true, false) => Checksums::Supported,
        };
        let versions = row.get::<_, Option<&str>>(1).and_then(read_versions);
        versions.map(|versions| Some((versions, checksums))).ok_or_else(|| {
            let reason = "the comment of the table names no format. Use another table name, or restore the comment";
            StoreError::Config(format!("{}: {reason}", self.place))
        })
    }

    /// Since PostgreSQL 15, a new role may not create tables in the schema `public`.
    fn explain_creation(&self, error: &tokio_postgres::Error) -> StoreError {
        if !matches!(error.code(), Some(&SqlState::INSUFFICIENT_PRIVILEGE | &SqlState::INVALID_SCHEMA_NAME)) {
            return self.explain(error);
        }
        let cure = format!(
            "The role cannot create the table. Give it a schema in this database: CREATE SCHEMA AUTHORIZATION {}",
            self.role()
        );
        StoreError::Refused { place: self.place.clone(), reason: format!("{}. {cure}", describe(error)) }
    }

    /// The user as SQL names it.
    fn role(&self) -> String {
        self.address.config.get_user().map_or_else(|| "ROLE".to_owned(), |user| format!("\"{user}\""))
    }

    pub(super) fn explain(&self, error: &tokio_postgres::Error) -> StoreError {
        let reason = describe(error);
        let place = self.place.clone();
        match error.code() {
            Some(&SqlState::DISK_FULL) => StoreError::Full { place, reason },
            Some(&SqlState::READ_ONLY_SQL_TRANSACTION) => {
                let cure =
                    "The server is a standby or read-only: name the primary, or all hosts with commas between them";
                StoreError::Unavailable { place, reason: format!("{reason}. {cure}") }
            }
            Some(
                &SqlState::INVALID_PASSWORD
                | &SqlState::INVALID_AUTHORIZATION_SPECIFICATION
                | &SqlState::INVALID_CATALOG_NAME
                | &SqlState::INVALID_SCHEMA_NAME
                | &SqlState::INSUFFICIENT_PRIVILEGE,
            ) => StoreError::Refused { place, reason },
            None if self.address.is_check_implied && has_failed_check(&reason) => {
                StoreError::Unavailable { place, reason: format!("{reason}. {IMPLIED_CHECK}") }
            }
            _ => StoreError::Unavailable { place, reason },
        }
    }
}

/// The driver shows the kind of an error only in its message.
fn has_failed_check(reason: &str) -> bool {
    ["server does not support TLS", "invalid peer certificate"].iter().any(|cause| reason.contains(cause))
}

/// The driver's own message names only the kind of error, so this adds its causes.
fn describe(error: &tokio_postgres::Error) -> String {
    let causes = iter::successors(error.source(), |&cause| cause.source());
    causes.fold(error.to_string(), |reason, cause| format!("{reason}: {cause}"))
}

impl Connection for Session {
    async fn is_open(&self) -> bool {
        !self.client.is_closed()
    }
}
