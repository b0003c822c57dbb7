//! Keyed state that survives restarts.
//!
//! A [`Store`] maps keys to values. Both are bytes: this crate knows nothing of symbols, bars or rooms. [`open`] connects to one of the back ends
//! of [`StoreConfig`]. Each value has a [`StoreStamp`], and a newer value is never replaced with an older one. So two nodes that both believe that
//! they own a key cannot undo each other's changes.
//!
//! [`segments`] is independent of that: a log of numbered records in a folder.
//!
//! ```
//! # tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(async {
//! use futures_util::TryStreamExt;
//! use tickwire_store::{Change, EmbeddedConfig, StoreConfig, StoreStamp};
//!
//! # let folder = tempfile::tempdir()?;
//! # let path = folder.path().join("state");
//! let store = tickwire_store::open(StoreConfig::Embedded(EmbeddedConfig::new(path))).await?;
//! let stamp = StoreStamp { clock: 1, incarnation: 1, node: 1, seq: 1 };
//! store.commit(vec![Change::Put { key: "last/EURUSD".into(), stamp, value: "1.0832".into() }]).await?;
//!
//! let chunks: Vec<_> = store.scan(b"last/").try_collect().await?;
//! assert_eq!(chunks.concat()[0].value, "1.0832");
//! # Ok::<(), Box<dyn std::error::Error>>(()) })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod batch;
mod blocking;
mod config;
mod connection;
mod counted;
mod damage;
mod disk;
mod embedded;
mod error;
mod format;
mod locked_file;
mod pages;
mod postgres;
mod redis;
mod secret;
pub mod segments;
mod sharded;
mod stamp;
mod store;
#[cfg(feature = "testing")]
pub mod testing;
mod tls;

pub use config::{EmbeddedConfig, PostgresConfig, RedisConfig, ShardConfig, StoreConfig, open};
pub use disk::{DiskSpace, SizeLimit};
pub use error::StoreError;
pub use pages::KeyRange;
pub use redis::{CachedValue, RedisCache};
pub use secret::SecretUrl;
pub use stamp::StoreStamp;
pub use store::{Change, Committed, Entry, KEY_BYTES_MAX, Status, Store, Warning};
