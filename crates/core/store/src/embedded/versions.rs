//! The format that the file names, so that a program refuses a file that it would misread.

use std::borrow::Cow;

use redb::{ReadTransaction, ReadableTable as _, TableDefinition, WriteTransaction};

use crate::format::FormatVersions;

/// The versions of the format.
pub(super) const META: TableDefinition<'_, &str, u32> = TableDefinition::new("meta");

/// The versions of Tickwire.
const PROGRAMS: TableDefinition<'_, &str, &str> = TableDefinition::new("programs");

/// The format that this program writes. Raise it with every change of the tables or of their contents.
///
/// Formats 1 and 2 have the [plain layout](super::tree::Layout::Plain), and are converted when the file is opened.
pub(super) const WRITTEN: FormatVersions =
    FormatVersions { format: 3, oldest_reader: 3, oldest_version: Cow::Borrowed("0.7.0") };

/// The keys of one set of versions.
pub(super) struct VersionKeys {
    pub(super) format: &'static str,
    pub(super) oldest_reader: &'static str,
    pub(super) oldest_version: &'static str,
}

/// The versions that every program checks.
pub(super) const CURRENT: VersionKeys =
    VersionKeys { format: "format", oldest_reader: "oldest_reader", oldest_version: "oldest_version" };

impl VersionKeys {
    pub(super) fn read(&self, transaction: &ReadTransaction) -> Result<FormatVersions, redb::Error> {
        let meta = transaction.open_table(META)?;
        let programs = transaction.open_table(PROGRAMS)?;
        let missing = |name| redb::Error::Corrupted(format!("the file does not name its `{name}`"));
        let number = |name| Ok::<_, redb::Error>(meta.get(name)?.ok_or_else(|| missing(name))?.value());
        let oldest_version = programs.get(self.oldest_version)?.ok_or_else(|| missing(self.oldest_version))?;
        Ok(FormatVersions {
            format: number(self.format)?,
            oldest_reader: number(self.oldest_reader)?,
            oldest_version: oldest_version.value().to_owned().into(),
        })
    }

    pub(super) fn write(&self, transaction: &WriteTransaction, versions: &FormatVersions) -> Result<(), redb::Error> {
        let mut meta = transaction.open_table(META)?;
        meta.insert(self.format, versions.format)?;
        meta.insert(self.oldest_reader, versions.oldest_reader)?;
        transaction.open_table(PROGRAMS)?.insert(self.oldest_version, &*versions.oldest_version)?;
        Ok(())
    }
}
