//! The free space on the disk of an embedded store.

use std::time::Duration;

use ::metrics::gauge;

use super::Persistence;
use crate::runtime::metrics;

/// Another program can fill a disk quickly, and the journal must be folded before that.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The alert `TickwireStoreFillingUp` repeats this number.
const RESERVE_BYTES_MAX: u64 = 256 << 20;

#[derive(Debug, Clone, Copy)]
pub(super) struct Disk {
    pub(super) bytes: u64,
    pub(super) free_bytes: u64,
}

impl Disk {
    /// The space that is kept for the last values.
    fn reserve(self) -> u64 {
        (self.bytes / 20).min(RESERVE_BYTES_MAX)
    }

    /// The data that would fill three quarters of the disk, if all of it is compressed as well as the present data. The
    /// file needs the rest for changes.
    fn data_bytes_max(self, data_bytes: u64) -> u64 {
        let used = self.bytes.saturating_sub(self.free_bytes).max(1);
        let scaled = u128::from(self.bytes / 4 * 3) * u128::from(data_bytes.max(used)) / u128::from(used);
        scaled.try_into().unwrap_or(u64::MAX)
    }

    pub(super) fn is_nearly_full(self) -> bool {
        self.free_bytes < self.reserve()
    }

    /// Whether operators should be warned.
    pub(super) fn is_low(self) -> bool {
        self.free_bytes < 4 * self.reserve()
    }

    /// Whether the journal or a backlog of bars fits without taking the space that the last values need.
    pub(super) fn has_spare_room(self) -> bool {
        self.free_bytes >= RESERVE_BYTES_MAX
    }
}

impl Persistence {
    pub(super) fn measure_disk(&self) -> Option<Disk> {
        let stats = rustix::fs::statvfs(self.folder()?).ok()?;
        let [bytes, free_bytes] = [stats.f_blocks, stats.f_bavail].map(|blocks| blocks.saturating_mul(stats.f_frsize));
        gauge!(metrics::STORE_DISK).set(bytes as f64);
        gauge!(metrics::STORE_DISK_FREE).set(free_bytes as f64);
        Some(Disk { bytes, free_bytes })
    }

    /// Resolves when the free space has crossed a threshold since the status was last read.
    pub(super) async fn disk_changed(&self) {
        let level = |disk: Disk| (disk.is_nearly_full(), disk.is_low(), disk.has_spare_room());
        let known = self.state.lock().disk.map(level);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if self.measure_disk().map(level) != known {
                return;
            }
        }
    }

    /// The size at which a store with this much data counts as full: `store.bytes`, unless its disk takes less.
    pub(super) fn bytes_max(&self, data_bytes: u64, disk: Option<Disk>) -> u64 {
        disk.map_or(u64::MAX, |disk| disk.data_bytes_max(data_bytes)).min(self.settings.bytes_max)
    }
}

#[test]
fn disk_takes_more_data_the_better_that_is_compressed() {
    let disk = Disk { bytes: 1_000, free_bytes: 800 };
    assert_eq!([0, 200, 800].map(|data_bytes| disk.data_bytes_max(data_bytes)), [750, 750, 3_000]);
    assert_eq!(Disk { free_bytes: 250, ..disk }.data_bytes_max(3_000), 3_000);
}
