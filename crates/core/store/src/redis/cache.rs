//! Copies of values in Redis or Valkey, which may disappear at any time.

use bytes::Bytes;
use futures_util::{Stream, stream};

use super::{
    RedisStore,
    packed::{PackedChange, add_changes},
    read_entry, scripts,
};
use crate::{Entry, RedisConfig, StoreError, StoreStamp};

/// How many entries the server returns at once.
const PAGE: u32 = 4096;

/// This version of the values. Others count as missing.
const FORMAT: &str = "1";

/// Copies of values, for fast starts and for other programs. There are two hashes: `{PREFIX}:NAME` has texts for people and programs, and
/// `{PREFIX}:NAME:saved` the values with their stamps.
#[derive(Debug)]
pub struct RedisCache {
    server: RedisStore,
    texts: String,
    values: String,
}

/// A value, and what other programs read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CachedValue {
    /// The key, which must not be empty.
    pub entry: Entry,
    /// The text for other programs.
    pub text: Bytes,
}

impl RedisCache {
    /// The server is not asked yet, so it can be absent.
    pub async fn new(config: RedisConfig, name: &str) -> Result<Self, StoreError> {
        let texts = format!("{{{}}}:{name}", config.prefix);
        let values = format!("{texts}:saved");
        Ok(Self { server: RedisStore::new(config).await?, texts, values })
    }

    /// Whether the cache has all values: [`set_complete`](Self::set_complete) was called, and the server has not lost any since then.
    pub async fn is_complete(&self) -> Result<bool, StoreError> {
        self.server.query(self.script(scripts::IS_COMPLETE).arg(FORMAT)).await
    }

    /// Notes that the cache has all values.
    pub async fn set_complete(&self) -> Result<(), StoreError> {
        let mut command = redis::cmd("HSET");
        // No value has an empty key.
        command.arg(&self.values).arg("").arg(FORMAT);
        self.server.query(&command).await
    }

    /// All values, in any order. A value that changes in the meantime can come twice.
    pub fn scan(&self) -> impl Stream<Item = Result<Vec<Entry>, StoreError>> {
        stream::try_unfold(Some(0_u64), async move |cursor| {
            let Some(cursor) = cursor else { return Ok(None) };
            let mut command = redis::cmd("HSCAN");
            command.arg(&self.values).arg(cursor).arg("COUNT").arg(PAGE);
            let (next, page): (u64, Vec<Bytes>) = self.server.query(&command).await?;
            let entries = page.as_chunks().0.iter().filter(|[key, _]| !key.is_empty());
            let entries = entries.map(|[key, stored]| read_entry(key.clone(), stored.clone())).collect();
            Ok(Some((entries, (next != 0).then_some(next))))
        })
    }

    /// Stores values with their texts, and removes keys. Newer values stay as they are.
    pub async fn commit(&self, values: &[CachedValue], removed: &[(Bytes, StoreStamp)]) -> Result<(), StoreError> {
        let removed =
            removed.iter().map(|(key, stamp)| PackedChange { key, newest_replaced: *stamp, put: None, text: &[] });
        let values = values.iter().map(|CachedValue { entry, text }| PackedChange {
            key: &entry.key,
            newest_replaced: entry.stamp,
            put: Some((entry.stamp, &entry.value)),
            text,
        });
        let mut command = self.script(scripts::CACHE);
        add_changes(&mut command, removed.chain(values));
        self.server.query(&command).await
    }

    fn script(&self, script: &str) -> redis::Cmd {
        let mut command = redis::cmd("EVAL");
        command.arg(script).arg(2).arg(&self.values).arg(&self.texts);
        command
    }
}
