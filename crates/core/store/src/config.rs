//! Which back end to use, and where it keeps its data.

use std::{
    fmt::{self, Display, Formatter},
    path::PathBuf,
    sync::Arc,
};

use crate::{
    SecretUrl, Store, StoreError,
    counted::CountedStore,
    embedded::EmbeddedStore,
    postgres::{self, PostgresStore},
    redis::{self, RedisStore},
    sharded::ShardedStore,
};

/// The back end of a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreConfig {
    /// A file in a folder.
    Embedded(EmbeddedConfig),
    /// A table in PostgreSQL.
    Postgres(PostgresConfig),
    /// A server that speaks the protocol of Redis.
    Redis(RedisConfig),
    /// Several databases that share the keys.
    Sharded(Vec<ShardConfig>),
}

/// The place for people, without user and password.
impl Display for StoreConfig {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Embedded(config) => write!(formatter, "folder {}", config.path.display()),
            Self::Postgres(config) => formatter.write_str(&postgres::place(&config.url)),
            Self::Redis(config) => formatter.write_str(&redis::place(&config.url)),
            Self::Sharded(shards) => {
                let places: Vec<_> = shards.iter().map(|shard| shard.place.to_string()).collect();
                formatter.write_str(&places.join(", "))
            }
        }
    }
}

/// One of several databases that share the keys. Its address decides which keys belong there, so all processes must write it in the same way. User,
/// password and options do not matter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardConfig {
    /// The database.
    pub place: StoreConfig,
    /// It is to be removed: its values are read, but it gets no new ones. [`Store::compact`] moves its values to the others.
    pub is_leaving: bool,
}

impl StoreConfig {
    /// Reads the addresses without using them.
    ///
    /// # Errors
    /// If one of them is malformed. The error does not repeat it.
    pub fn check_addresses(&self) -> Result<(), StoreError> {
        match self {
            Self::Embedded(_) => Ok(()),
            Self::Postgres(config) => postgres::check_address(&config.url),
            Self::Redis(config) => redis::check_address(&config.url),
            Self::Sharded(shards) => shards.iter().try_for_each(|shard| shard.place.check_addresses()),
        }
    }

    /// Whether all nodes of a cluster use the same data. Otherwise each node has its own.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        match self {
            Self::Embedded(_) => false,
            Self::Postgres(_) | Self::Redis(_) => true,
            Self::Sharded(shards) => shards.iter().all(|shard| shard.place.is_shared()),
        }
    }
}

/// A file in a folder, which one process can use at a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EmbeddedConfig {
    /// The folder. It is created if it is missing.
    pub path: PathBuf,
    /// The memory that caches pages of the file.
    pub cache_bytes: usize,
    /// Nothing in the folder changes: a damaged file is an error, and all changes are refused.
    pub is_read_only: bool,
}

impl EmbeddedConfig {
    /// A folder, with a cache of 64 MiB.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self { path: path.into(), cache_bytes: 64 << 20, is_read_only: false }
    }
}

/// A table in PostgreSQL, which many processes can use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PostgresConfig {
    /// `postgres://USER:PASSWORD@HOST:PORT/DATABASE`, with options such as `?sslmode=verify-full&sslrootcert=FILE`.
    pub url: SecretUrl,
    /// The table. It is created if it is missing. Its name can begin with a schema: `SCHEMA.TABLE`.
    pub table: String,
}

impl PostgresConfig {
    /// The table `tickwire_state` of a database.
    pub fn new(url: impl Into<SecretUrl>) -> Self {
        Self { url: url.into(), table: "tickwire_state".to_owned() }
    }
}

/// Redis or Valkey, which many processes can use. Commits are as durable as its settings `appendonly` and `appendfsync` say.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RedisConfig {
    /// `redis://USER:PASSWORD@HOST:PORT/NUMBER`, or `rediss://` with TLS.
    pub url: SecretUrl,
    /// The keys in the server begin with it, in braces. Clusters that share a server need different prefixes.
    pub prefix: String,
}

impl RedisConfig {
    /// A server with the prefix `tickwire`.
    pub fn new(url: impl Into<SecretUrl>) -> Self {
        Self { url: url.into(), prefix: "tickwire".to_owned() }
    }
}

/// Opens a store, and creates it if it is missing. [`Store::status`] has the warnings that this causes, such as a damaged file.
pub async fn open(config: StoreConfig) -> Result<Arc<dyn Store>, StoreError> {
    match config {
        StoreConfig::Embedded(config) => Ok(Arc::new(EmbeddedStore::open(config).await?)),
        StoreConfig::Postgres(config) => {
            let store = PostgresStore::new(config).await?;
            Box::pin(store.connect()).await?;
            Ok(Arc::new(CountedStore::new(store)))
        }
        StoreConfig::Redis(config) => {
            let store = RedisStore::new(config).await?;
            Box::pin(store.connect()).await?;
            Ok(Arc::new(CountedStore::new(store)))
        }
        StoreConfig::Sharded(shards) => Ok(Arc::new(ShardedStore::open(shards).await?)),
    }
}

/// The name of a database without user and password, and the database itself. A server is not asked yet, so it can be absent.
pub(crate) async fn create(config: StoreConfig) -> Result<(String, Arc<dyn Store>), StoreError> {
    match config {
        StoreConfig::Embedded(config) => {
            let name = config.path.display().to_string();
            Ok((name, Arc::new(EmbeddedStore::open(config).await?)))
        }
        StoreConfig::Postgres(config) => {
            let store = PostgresStore::new(config).await?;
            Ok((store.name().to_owned(), Arc::new(CountedStore::new(store))))
        }
        StoreConfig::Redis(config) => {
            let store = RedisStore::new(config).await?;
            Ok((store.name().to_owned(), Arc::new(CountedStore::new(store))))
        }
        StoreConfig::Sharded(_) => Err(StoreError::Config("a list of databases cannot contain a list".to_owned())),
    }
}
