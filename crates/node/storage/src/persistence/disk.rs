//! The free space on the disk of an embedded store.

use std::time::Duration;

use ::metrics::gauge;
use tickwire_runtime::metrics;
use tickwire_store::DiskSpace;

use super::Persistence;

/// Another program can fill a disk quickly, and the journal must be folded before that.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Persistence {
    pub(super) fn measure_disk(&self) -> Option<DiskSpace> {
        let disk = DiskSpace::of(self.data_directory()?)?;
        gauge!(metrics::STORE_DISK).set(disk.bytes as f64);
        gauge!(metrics::STORE_DISK_FREE).set(disk.free_bytes as f64);
        Some(disk)
    }

    /// Resolves when the free space has crossed a threshold since the status was last read.
    pub(super) async fn disk_changed(&self) {
        let level = |disk: DiskSpace| (disk.is_nearly_full(), disk.is_low(), disk.has_spare_room());
        let known = self.state.lock().disk.map(level);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if self.measure_disk().map(level) != known {
                return;
            }
        }
    }

    /// The size at which a store with this much data counts as full: `store.bytes`, unless its disk takes less.
    pub(super) fn bytes_max(&self, data_bytes: u64, disk: Option<DiskSpace>) -> u64 {
        disk.map_or(u64::MAX, |disk| data_bytes_max(disk, data_bytes)).min(self.settings.bytes_max)
    }
}

/// The data that would fill three quarters of the disk, if all of it is compressed as well as the present data. The
/// file needs the rest for changes.
fn data_bytes_max(disk: DiskSpace, data_bytes: u64) -> u64 {
    let used = disk.bytes.saturating_sub(disk.free_bytes).max(1);
    let scaled = u128::from(disk.bytes / 4 * 3) * u128::from(data_bytes.max(used)) / u128::from(used);
    scaled.try_into().unwrap_or(u64::MAX)
}

#[test]
fn disk_takes_more_data_the_better_that_is_compressed() {
    let mut disk = DiskSpace::of(&std::env::temp_dir()).unwrap();
    (disk.bytes, disk.free_bytes) = (1_000, 800);
    assert_eq!([0, 200, 800].map(|data_bytes| data_bytes_max(disk, data_bytes)), [750, 750, 3_000]);
    disk.free_bytes = 250;
    assert_eq!(data_bytes_max(disk, 3_000), 3_000);
}
