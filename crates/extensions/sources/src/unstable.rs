//! Items that only the crates of Tickwire use. They may change in any release.

use std::path::PathBuf;

use tickwire_connectors::{
    Start,
    unstable::{ConnectionOptions, connector},
};
pub use tickwire_quotes::unstable::Filter;

use crate::{SourceConfig, Sources};

/// The settings of a feed besides the fields of [`SourceConfig`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SourceOptions {
    /// For the broker.
    pub connection: ConnectionOptions,
    /// Chooses the records.
    pub filter: Filter,
}

impl SourceOptions {
    /// Adds them to the other settings.
    #[must_use]
    pub fn add_to(self, config: SourceConfig) -> SourceConfig {
        SourceConfig { options: self, ..config }
    }
}

/// [`Sources::replace`] with the real clients and all settings.
pub async fn replace(sources: &Sources, configs: &[SourceConfig]) {
    sources.run_only(configs, |config| connector(&config.connection, &config.options.connection)).await;
}

/// Keeps the bookmarks of the partitions in a file. This blocks, because it reads the file.
#[must_use]
pub fn with_bookmarks(sources: Sources, file: Option<PathBuf>) -> Sources {
    sources.with_bookmarks(file)
}

/// Lets the partitions that this node reads continue at another record. Returns the result in words.
///
/// # Errors
/// The reason why a partition stays where it is.
pub async fn rewind(sources: &Sources, name: &str, start: Start) -> Result<String, String> {
    sources.feed(name).ok_or("the node has no feed from a message broker with this name")?.rewind(start).await
}
