//! Items that only the crates of Tickwire use. They may change in any release.

use tickwire_connectors::{ConnectionOptions, Start, connector};
pub use tickwire_quotes::Filter;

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

impl Sources {
    /// [`Sources::replace`] with the real clients and all settings.
    pub async fn replace_with_options(&self, configs: &[SourceConfig]) {
        self.run_only(configs, |config| connector(&config.connection, &config.options.connection)).await;
    }

    /// Lets the partitions that this node reads continue at another record. Returns the result in words.
    ///
    /// # Errors
    /// The reason why a partition stays where it is.
    pub async fn rewind(&self, name: &str, start: Start) -> Result<String, String> {
        self.feed(name).ok_or("the node has no feed from a message broker with this name")?.rewind(start).await
    }
}
