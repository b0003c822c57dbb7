//! The errors of a store.

use std::path::PathBuf;

use crate::KEY_BYTES_MAX;

/// Why a store could not be opened, read or changed. No message contains a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The settings are wrong. The same settings will always fail.
    #[error("{0}")]
    Config(String),
    /// A key is longer than [`KEY_BYTES_MAX`]. Nothing of the batch was stored.
    #[error("a key has {0} bytes; at most {KEY_BYTES_MAX} are allowed")]
    KeyTooLong(usize),
    /// Another process has opened the folder.
    #[error("{} is in use by another process. Each node needs its own data directory", .0.display())]
    InUse(PathBuf),
    /// A newer version of the program wrote the data, in a format that this version cannot read. The data was not changed.
    #[error(
        "{place} has format {format}, which needs {}. This version knows format {known}, and has changed nothing. \
         Start the newer version, or name another place",
        needed(.oldest_version.as_deref())
    )]
    NewerFormat {
        /// The file or the server.
        place: String,
        /// The format of the data.
        format: u32,
        /// The oldest version of Tickwire that can read the data, if the data names it.
        oldest_version: Option<String>,
        /// The newest format that this program knows.
        known: u32,
    },
    /// The disk is full, or the memory of a server that keeps its data there. What is stored stays intact, and commits work again as soon as there
    /// is space.
    #[error("no space left for {place}: {reason}. Free some space, or enlarge the volume or the memory of the server")]
    Full {
        /// The file or the server.
        place: String,
        /// The message of the system or the server.
        reason: String,
    },
    /// The file is damaged. If a full check confirms that, the next call renames it and continues with a copy of its
    /// intact entries. So the caller should commit its whole state again.
    #[error("{} is damaged: {reason}", .path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The damage.
        reason: String,
    },
    /// The server refuses the user, the password, the database or a permission, or the file system refuses to write. Repeating the call will not help
    /// until somebody changes that.
    #[error("{place} refuses access: {reason}")]
    Refused {
        /// The file or the server.
        place: String,
        /// The message of the system or the server.
        reason: String,
    },
    /// The back end failed or cannot be reached. A later attempt may succeed.
    #[error("{place}: {reason}")]
    Unavailable {
        /// The file or the server.
        place: String,
        /// The message of the system, the engine or the server.
        reason: String,
    },
}

fn needed(oldest_version: Option<&str>) -> String {
    oldest_version.map_or("a newer version of Tickwire".to_owned(), |version| format!("Tickwire {version} or newer"))
}
