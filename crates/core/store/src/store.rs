//! The interface that all back ends implement.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::{self, Debug, Display, Formatter},
    path::PathBuf,
};

use bytes::Bytes;
use futures_util::{
    FutureExt, StreamExt, TryFutureExt, TryStreamExt,
    future::{BoxFuture, try_join},
    stream::{self, BoxStream},
};

use crate::{StoreError, StoreStamp, pages::KeyRange};

/// The maximum length of a key. PostgreSQL refuses index entries of more than 2,704 bytes.
pub const KEY_BYTES_MAX: usize = 2048;

/// The keys that were read, each with its entry if it has one.
pub(crate) type ReadKeys = BTreeMap<Bytes, Option<Entry>>;

/// The result of a scan.
pub(crate) type Pages<'a> = BoxStream<'a, Result<Vec<Entry>, StoreError>>;

/// The result of a read that has found these entries.
pub(crate) fn with_entries(keys: BTreeSet<Bytes>, entries: Vec<Entry>) -> ReadKeys {
    let mut read: ReadKeys = keys.into_iter().map(|key| (key, None)).collect();
    read.extend(entries.into_iter().map(|entry| (entry.key.clone(), Some(entry))));
    read
}

/// Where keyed state is kept.
pub trait Store: Send + Sync + Debug {
    /// All entries whose keys begin with `prefix`, in the order of their keys. They come in chunks, so that a caller can use the first ones early.
    ///
    /// The entries of a database that does not work are missing if others work: see [`Status::returned_databases`].
    ///
    /// A scan does not block commits. If an entry changes during a scan, the scan returns the old or the new value.
    fn scan(&self, prefix: &[u8]) -> BoxStream<'_, Result<Vec<Entry>, StoreError>> {
        self.scan_range(KeyRange::with_prefix(prefix))
    }

    /// The same for a range of keys.
    fn scan_range(&self, range: KeyRange) -> BoxStream<'_, Result<Vec<Entry>, StoreError>>;

    /// The same from the greatest key to the smallest. The caller expects to need about so many entries. The back ends
    /// of this crate read these first, so the time does not depend on the size of the range.
    fn scan_back(&self, range: KeyRange, _entries: usize) -> BoxStream<'_, Result<Vec<Entry>, StoreError>> {
        let reversed = |entries: Vec<Entry>| entries.into_iter().rev().collect();
        self.scan_range(range).try_concat().map_ok(reversed).into_stream().boxed()
    }

    /// Reads one key together with the first entries of such a scan.
    fn read_and_scan_back(
        &self,
        key: Bytes,
        range: KeyRange,
        entries: usize,
    ) -> BoxFuture<'_, Result<(Option<Entry>, Pages<'_>), StoreError>> {
        async move {
            let mut pages = self.scan_back(range, entries).fuse();
            let (entry, first) = try_join(self.read_keys([key].into()), pages.try_next()).await?;
            Ok((entry.into_values().flatten().next(), stream::iter(first).map(Ok).chain(pages).boxed()))
        }
        .boxed()
    }

    /// The entries of several ranges, one range after the other, up to a number for all of them.
    fn read_ranges(&self, ranges: Vec<KeyRange>, entries_max: usize) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>> {
        let pages = stream::iter(ranges).flat_map(|range| self.scan_range(range));
        let entries = pages.map_ok(|page| stream::iter(page).map(Ok)).try_flatten();
        entries.take(entries_max).try_collect().boxed()
    }

    /// Reads single keys. Those of a database that does not work are left out of the result.
    fn read_keys(&self, keys: BTreeSet<Bytes>) -> BoxFuture<'_, Result<ReadKeys, StoreError>> {
        async {
            let mut entries = Vec::new();
            for key in &keys {
                entries.extend(self.scan_range(KeyRange::only(key)).try_concat().await?);
            }
            Ok(with_entries(keys, entries))
        }
        .boxed()
    }

    /// Applies all changes durably, in one transaction for each database. After an error of a single database, either all changes are stored or none.
    /// The caller can repeat the commit.
    ///
    /// If the future is dropped, the commit may still take place.
    fn commit(&self, changes: Vec<Change>) -> BoxFuture<'_, Result<Committed, StoreError>>;

    /// Numbers and warnings for operators. It reads a bounded amount of data, however much is stored.
    fn status(&self) -> BoxFuture<'_, Result<Status, StoreError>>;

    /// Reads everything that is stored, and returns what is damaged, for people. An error means that this could not be found out.
    fn check(&self) -> BoxFuture<'_, Result<Vec<String>, StoreError>> {
        async {
            let mut pages = self.scan(b"");
            while pages.try_next().await?.is_some() {}
            Ok(Vec::new())
        }
        .boxed()
    }

    /// Gives the space of deleted entries back to the system. In a folder, scans and commits wait until this has ended. PostgreSQL and Redis do it on
    /// their own, so nothing happens there.
    ///
    /// Of several databases, each gets the entries that belong to it. Other processes can read and write in the meantime. Only an entry that they delete
    /// while it is on its way can come back.
    fn compact(&self) -> BoxFuture<'_, Result<(), StoreError>>;

    /// Turns the journal of an embedded store on or off. Turning it off folds it, and so does dropping the store.
    fn use_journal(&self, _is_used: bool) -> BoxFuture<'_, Result<(), StoreError>> {
        async { Ok(()) }.boxed()
    }

    /// Lets [`Status::resets`] also count the times that a server has lost commits of this process. The name must be
    /// unique to the process. `None` ends this, and deletes the two rows that it needs in each database.
    fn count_commits(&self, _writer: Option<String>) -> BoxFuture<'_, Result<(), StoreError>> {
        async { Ok(()) }.boxed()
    }

    /// Whether the [status](Self::status) certainly has no [`Warning::DamagedFile`]. This does not wait for the disk.
    fn is_known_intact(&self) -> bool {
        false
    }

    /// The number in [`Warning::DamagedRows`], without a request to the database.
    fn damaged_rows(&self) -> u64 {
        0
    }

    /// The number of scans that wait for their turn at the disk.
    fn waiting_scans(&self) -> usize {
        0
    }

    /// The memory that the changes in the journal take.
    fn unfolded_bytes(&self) -> usize {
        0
    }
}

/// A stored value with its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The key.
    pub key: Bytes,
    /// The position of the value.
    pub stamp: StoreStamp,
    /// The value.
    pub value: Bytes,
}

/// A change of one key. The changes of a batch apply in their order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Stores a value unless the stored one is newer than `stamp`.
    Put {
        /// The key, of at most [`KEY_BYTES_MAX`] bytes.
        key: Bytes,
        /// The position of the value.
        stamp: StoreStamp,
        /// The value.
        value: Bytes,
    },
    /// Removes the key with its stamp unless the stored value is newer than `stamp`. Any later put is stored.
    Delete {
        /// The key.
        key: Bytes,
        /// The position of the last value that may disappear. [`StoreStamp::MAX`] removes any value.
        stamp: StoreStamp,
    },
}

/// The effect of a batch. If it puts several values for one key, only the last one counts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Committed {
    /// Keys whose new values are now stored. A value with the stamp of the stored one counts as well, for example in a repeated commit.
    pub stored: usize,
    /// Keys that keep their stored values, because these are newer: another process has written them.
    pub outdated: usize,
    /// Keys with changes that are not stored, because one of several databases does not work. The caller commits these changes again later.
    pub unsaved: BTreeSet<Bytes>,
}

/// Numbers and warnings for operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The number of keys. In a large table of PostgreSQL, an estimate that is rather too high.
    pub entries: u64,
    /// The space that the entries use now. It falls when entries are deleted.
    pub bytes: u64,
    /// The size on disk, with indexes and with free space for later entries. For Redis it is the same as `bytes`, in memory.
    pub file_bytes: u64,
    /// The version of the format in which the data is stored.
    pub format: u32,
    /// The oldest version of Tickwire that can be started on the data.
    pub oldest_version: String,
    /// Reasons for an alert.
    pub warnings: Vec<Warning>,
    /// How often the store may have lost entries since this process opened it. When this number rises, the caller saves everything again.
    pub resets: u64,
    /// How often one of several databases has come back after a scan had to leave it out. When this number rises, the caller scans again.
    pub returned_databases: u64,
}

/// A reason for an alert. The store works, but data was lost or can be lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Warning {
    /// A damaged file was renamed to this path, and the entries that could be rescued are in a new one. Others are
    /// absent or outdated. The warning ends when the damaged file is removed. A read-only store renames nothing.
    DamagedFile(PathBuf),
    /// One of several databases does not work. The text says why.
    AbsentDatabase(String),
    /// The server deletes keys when its memory is full.
    EvictsKeys {
        /// Its `maxmemory-policy`.
        policy: String,
    },
    /// The server keeps changes only in memory until it writes its next snapshot.
    NoAppendOnlyFile,
    /// This process has met so many damaged rows in PostgreSQL or Redis. Reads leave such a row out, and a change with
    /// any stamp replaces it. Reading the same damage again does not raise the number, and a repair does not lower it.
    DamagedRows(u64),
    /// A table in PostgreSQL has no checksums, and the nodes cannot add them.
    NoChecksums,
}

impl Display for Warning {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::DamagedFile(path) if path.extension().is_some_and(|extension| extension == "redb") => {
                write!(formatter, "{} is damaged, so entries may be absent or outdated", path.display())
            }
            Self::DamagedFile(path) => {
                write!(
                    formatter,
                    "the file of the store was damaged: it is now {}, and the store kept only what it could \
                     rescue. Restore a backup, or remove the file",
                    path.display()
                )
            }
            Self::DamagedRows(count) => write!(
                formatter,
                "damaged rows of the database were left out ({count} so far): `tickwire store check` lists those \
                 that remain. Import a backup to replace them"
            ),
            Self::NoChecksums => formatter.write_str(
                "the table has no checksums, so damage would go unnoticed: add them as shown in docs/databases.md, \
                 \"Damaged rows\"",
            ),
            Self::AbsentDatabase(problem) => {
                write!(formatter, "one of the databases does not work, and its values wait to be saved: {problem}")
            }
            Self::EvictsKeys { policy } => {
                write!(
                    formatter,
                    "the server deletes keys when its memory is full: set maxmemory-policy to noeviction, not {policy}"
                )
            }
            Self::NoAppendOnlyFile => formatter
                .write_str("the server loses the changes since its last snapshot if it crashes: set appendonly to yes"),
        }
    }
}
