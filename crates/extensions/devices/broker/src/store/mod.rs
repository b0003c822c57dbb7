//! Saves sessions, their messages and retained messages in a store.

mod adoption;
mod changes;
mod rows;
mod saver;
mod wire;

use std::{collections::BTreeSet, error::Error, fmt::Debug};

use bytes::Bytes;
use futures_util::{future::BoxFuture, stream::BoxStream};

pub use self::{rows::ROWS, wire::is_readable_row};
pub(crate) use self::{
    rows::{SessionKey, session_key},
    saver::Saver,
};

/// Which nodes can read the rows of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreKind {
    /// Only this node, as with a data directory.
    Own,
    /// All nodes have the same store.
    Shared,
}

/// The store does not work.
pub type StorageError = Box<dyn Error + Send + Sync>;

/// Keeps rows across restarts.
pub trait Storage: Send + Sync + Debug {
    /// The rows whose keys begin with `prefix`, in the order of their keys, page by page.
    fn scan(&self, prefix: &[u8]) -> BoxStream<'_, Result<Vec<Row>, StorageError>>;

    /// Applies changes durably, and in order for each key. Returns the keys that are not saved because one of several
    /// databases does not work.
    fn commit(&self, changes: Vec<RowChange>) -> BoxFuture<'_, Result<BTreeSet<Bytes>, StorageError>>;
}

/// A stored row.
#[derive(Debug, Clone)]
pub struct Row {
    /// The key.
    pub key: Bytes,
    /// The `clock` with which it was saved.
    pub clock: u64,
    /// The content.
    pub value: Bytes,
}

/// A change of one row. Rows are ordered by `clock`, and then by `seq`.
#[derive(Debug, Clone)]
pub enum RowChange {
    /// Saves a row, unless the stored one is newer.
    Put {
        /// The row.
        row: Row,
        /// Orders the rows with the same clock.
        seq: u64,
    },
    /// Deletes a row, unless its clock is later.
    Delete {
        /// The key.
        key: Bytes,
        /// The latest clock that may disappear.
        clock: u64,
    },
}
