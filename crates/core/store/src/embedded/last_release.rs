//! What only release 0.7.0 needs from a file, after a rollback.

use redb::WriteTransaction;

use super::versions::VersionKeys;
use crate::format::FormatVersions;

const FOLDED: VersionKeys = VersionKeys {
    format: "folded_format",
    oldest_reader: "folded_oldest_reader",
    oldest_version: "folded_oldest_version",
};

/// Names the format that the file will have without its journal. Release 0.7.0 takes a file that has a journal but
/// lacks these keys for damaged.
pub(super) fn write_folded_versions(
    transaction: &WriteTransaction,
    versions: &FormatVersions,
) -> Result<(), redb::Error> {
    FOLDED.write(transaction, versions)
}
