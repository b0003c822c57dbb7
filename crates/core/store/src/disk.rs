//! Whether a disk has room. The store, the logs and the queues share one measure, because they often share one disk.

use std::path::Path;

/// The alert `TickwireStoreFillingUp` repeats this number.
const RESERVE_BYTES_MAX: u64 = 256 << 20;

/// The size of a file system, and the part of it that this user can still fill.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// The whole size.
    pub bytes: u64,
    /// The free part.
    pub free_bytes: u64,
}

impl DiskSpace {
    /// Measures the file system of a path. `None` if the path is missing, or the file system states no size.
    #[must_use]
    pub fn of(path: &Path) -> Option<Self> {
        let stats = rustix::fs::statvfs(path).ok()?;
        let bytes = stats.f_blocks.saturating_mul(stats.f_frsize);
        let free_bytes = stats.f_bavail.saturating_mul(stats.f_frsize);
        (bytes > 0).then_some(Self { bytes, free_bytes })
    }

    /// The space that is kept for the last values.
    fn reserve(self) -> u64 {
        (self.bytes / 20).min(RESERVE_BYTES_MAX)
    }

    /// Whether only the last values still fit.
    #[must_use]
    pub fn is_nearly_full(self) -> bool {
        self.free_bytes < self.reserve()
    }

    /// Whether operators should be warned.
    #[must_use]
    pub fn is_low(self) -> bool {
        self.free_bytes < 4 * self.reserve()
    }

    /// Whether a journal or a backlog of bars fits without taking the space that the last values need.
    #[must_use]
    pub fn has_spare_room(self) -> bool {
        self.free_bytes >= RESERVE_BYTES_MAX
    }
}

/// How large a log or a queue on disk may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SizeLimit {
    /// The operator has chosen this size, so it applies to all records.
    Fixed(u64),
    /// Undelivered records may exceed this size while the disk has room.
    WhileRoom(u64),
}

impl SizeLimit {
    /// The limit for records that nobody waits for.
    #[must_use]
    pub fn bytes(self) -> u64 {
        let (Self::Fixed(bytes) | Self::WhileRoom(bytes)) = self;
        bytes
    }

    /// The limit for undelivered records, in a log that has `used` bytes of this disk now. The log stops growing after
    /// operators were warned, and before a store on the same disk is full.
    #[must_use]
    pub fn undelivered_bytes(self, used: u64, disk: Option<DiskSpace>) -> u64 {
        match (self, disk) {
            (Self::WhileRoom(bytes), Some(disk)) => {
                bytes.max(used.saturating_add(disk.free_bytes).saturating_sub(2 * disk.reserve()))
            }
            _ => self.bytes(),
        }
    }

    /// The limit for records that somebody has refused. A wrong format makes that all of them, so they leave half of the
    /// room to the store and the tick log.
    #[must_use]
    pub fn refused_bytes(self, used: u64, disk: Option<DiskSpace>) -> u64 {
        match self {
            Self::WhileRoom(_) if disk.is_some() => Self::WhileRoom(0).undelivered_bytes(used, disk) / 2,
            _ => self.bytes(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_records_take_half_of_the_room_unless_the_limit_is_fixed() {
        let disk = |free_bytes| Some(DiskSpace { bytes: 1_000, free_bytes });
        let limit = SizeLimit::WhileRoom(200);

        assert_eq!(limit.refused_bytes(0, disk(900)), 400);
        assert_eq!(limit.refused_bytes(400, disk(500)), 400);
        assert_eq!(limit.refused_bytes(0, disk(50)), 0);
        assert_eq!(limit.refused_bytes(0, None), 200);
        assert_eq!(SizeLimit::Fixed(200).refused_bytes(0, disk(900)), 200);
    }

    #[test]
    fn undelivered_records_take_the_room_of_the_disk_unless_the_limit_is_fixed() {
        let disk = |free_bytes| Some(DiskSpace { bytes: 1_000, free_bytes });
        let limit = SizeLimit::WhileRoom(200);

        assert_eq!(limit.undelivered_bytes(300, disk(500)), 700);
        assert_eq!(limit.undelivered_bytes(300, disk(40)), 240, "only the missing room is given back");
        assert_eq!(limit.undelivered_bytes(150, disk(0)), 200, "a disk that others fill does not empty the log");
        assert_eq!(limit.undelivered_bytes(300, None), 200);
        assert_eq!(SizeLimit::Fixed(200).undelivered_bytes(300, disk(500)), 200);
    }
}
