//! Gives the free space of an embedded store back to the system.

use std::time::Instant;

use tickwire_store::{Store, StoreError};

/// A file in use is up to four times as large as its data: its pages are half full, and it grows by doubling.
const FILE_PER_DATA_MAX: u64 = 5;

/// A smaller file is not worth a pause.
const FILE_BYTES_MIN: u64 = 32 << 20;

/// Nothing is saved or read during a compaction, which takes about a second for this much. The last save of a node must not wait much longer.
const DATA_BYTES_MAX: u64 = 16 << 20;

/// Compacts an embedded store that is mostly free space. Without that, its file shrinks only if the free space is at
/// its end.
pub(crate) async fn compact_if_mostly_free(store: &dyn Store) -> Result<(), StoreError> {
    let status = store.status().await?;
    if is_worth_compacting(FileSize { data: status.bytes, file: status.file_bytes }) {
        let began = Instant::now();
        store.compact().await?;
        tracing::info!(file_bytes_before = status.file_bytes, took = ?began.elapsed(), "compacted the store");
    }
    Ok(())
}

/// Sizes in bytes.
struct FileSize {
    data: u64,
    file: u64,
}

fn is_worth_compacting(FileSize { data, file }: FileSize) -> bool {
    data <= DATA_BYTES_MAX && file >= FILE_BYTES_MIN && file > FILE_PER_DATA_MAX * data
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_little_data_in_a_large_file_is_compacted() {
        let is_worth = |data: u64, file: u64| is_worth_compacting(FileSize { data: data << 20, file: file << 20 });
        assert!(is_worth(6, 150), "a year of one symbol without its seconds");
        assert!(!is_worth(15, 60), "the file has just doubled");
        assert!(!is_worth(1, 16), "there is little to gain");
        assert!(!is_worth(500, 10_000), "the pause would be too long");
    }
}
