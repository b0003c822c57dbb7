//! The limits that can make the history of a room shorter than its `history` setting.

use std::time::{Duration, Instant};

use tickwire_pubsub::Topic;

use crate::{metrics, telemetry::Throttle};

/// A limit of [`RoomBounds`](crate::config::RoomBounds).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HistoryLimit {
    /// The size of one history.
    RoomBytes,
    /// The size of all histories of the node.
    NodeBytes,
    /// The number of rooms with a history.
    Rooms,
}

impl HistoryLimit {
    /// The setting that raises the limit. Clients get this name in the reply to a join.
    pub(super) fn setting(self) -> &'static str {
        match self {
            Self::RoomBytes => "limits.room_history_bytes",
            Self::NodeBytes => "limits.rooms_bytes",
            Self::Rooms => "limits.rooms",
        }
    }

    /// Counts and logs messages that a history has lost because of this limit.
    pub(super) fn report(self, room: &Topic, messages: usize) {
        static LOGGED: [Throttle; 3] = [const { Throttle::new(Duration::from_mins(1)) }; 3];
        tickwire_pubsub::metrics::dropped(metrics::ROOM_HISTORY, messages as u64);
        if let Some(held_back) = LOGGED[self as usize].pass(Instant::now()) {
            let limit = self.setting();
            let room: &str = room;
            tracing::warn!(
                ?room,
                limit,
                held_back,
                "a room keeps fewer messages than its history setting; raise {limit}"
            );
        }
    }
}
