//! The limits of room histories, and their defaults.

use std::time::Duration;

/// How long the history of an empty room is kept if the configuration does not say it.
pub(crate) const HISTORY_KEEP: Duration = Duration::from_secs(1800);

/// Limits for the histories of all rooms.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RoomBounds {
    /// Maximum number of rooms with a history.
    pub(crate) rooms_max: usize,
    /// Maximum size of all histories together.
    pub(crate) bytes_max: usize,
    /// Maximum size of one history. A joining client gets all of it in one reply, which must fit well into the socket's `outbox_bytes`.
    pub(crate) room_bytes_max: usize,
}

impl Default for RoomBounds {
    fn default() -> Self {
        Self { rooms_max: 100_000, bytes_max: 256 << 20, room_bytes_max: 512 << 10 }
    }
}
