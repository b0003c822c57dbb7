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

    /// The size at which the store counts as full: `store.bytes`, or three quarters of the disk if that is less. The file needs free pages for changes.
    pub(super) fn bytes_max(&self, disk: Option<Disk>) -> u64 {
        disk.map_or(u64::MAX, |disk| disk.bytes / 4 * 3).min(self.settings.bytes_max)
    }
}
