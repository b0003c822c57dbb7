//! Provides [`tickwire_rooms`] with the time and the store, and counts and logs its events.

use std::{
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use ::metrics::{counter, gauge};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tickwire_market::Moment;
use tickwire_pubsub::{Topic, metrics::dropped};
use tickwire_rooms::{HistoryLimit, Host, Now, RoomEntry, RoomEvent};
use tickwire_runtime::{metrics, telemetry::Throttle};

/// How long the new leader of a room waits for the shared database. It is short, because joins wait meanwhile.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// Reads the saved messages of a room. There are none if the store does not answer.
pub type ReadSaved = Arc<dyn Fn(&Topic) -> BoxFuture<'static, Vec<RoomEntry>> + Send + Sync>;

#[derive(Default)]
pub(super) struct RoomHost {
    /// `None` until the store is open.
    pub(super) read_saved: Mutex<Option<ReadSaved>>,
}

impl Host for RoomHost {
    fn now(&self) -> Now {
        to_now(Moment::now())
    }

    fn report(&self, event: RoomEvent<'_>) {
        match event {
            RoomEvent::Counted(rooms) => gauge!(metrics::ROOMS).set(rooms as f64),
            RoomEvent::Shortened { room, limit, messages } => report_limit(room, limit, messages),
            RoomEvent::NotRestored(messages) => {
                dropped(metrics::ROOM_HISTORY, messages as u64);
                tracing::warn!(
                    messages,
                    "the saved room histories exceed limits.rooms or limits.rooms_bytes; the oldest rooms are missing"
                );
            }
            RoomEvent::RelayFull => dropped(metrics::ROOM_RELAY, 1),
            RoomEvent::RelayUnreadable(topic) => {
                dropped(metrics::ROOM_RELAY, 1);
                tracing::warn!(?topic, "a relayed room message cannot be decoded and was dropped");
            }
            RoomEvent::Interrupted { cause, members } => {
                static LOGGED: Throttle = Throttle::new(Duration::from_secs(1));
                let cause = cause.as_str();
                counter!(metrics::ROOM_INTERRUPTIONS, "cause" => cause).increment(members as u64);
                if let Some(held_back) = LOGGED.pass(Instant::now()) {
                    tracing::warn!(
                        cause,
                        members,
                        held_back,
                        "members of rooms may have missed messages and must join again"
                    );
                }
            }
        }
    }

    fn read_saved(&self, room: &Topic) -> BoxFuture<'static, Vec<RoomEntry>> {
        let Some(read) = self.read_saved.lock().clone() else { return Box::pin(std::future::ready(Vec::new())) };
        let entries = read(room);
        Box::pin(async move { tokio::time::timeout(READ_TIMEOUT, entries).await.unwrap_or_default() })
    }
}

impl fmt::Debug for RoomHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RoomHost").finish_non_exhaustive()
    }
}

pub fn to_now(Moment { instant, unix_us }: Moment) -> Now {
    Now { instant, unix_us }
}

/// The setting that raises a limit. Clients get this name in the reply to a join.
pub(super) fn setting_of(limit: HistoryLimit) -> &'static str {
    match limit {
        HistoryLimit::RoomBytes => "limits.room_history_bytes",
        HistoryLimit::NodeBytes => "limits.rooms_bytes",
        HistoryLimit::Rooms => "limits.rooms",
    }
}

fn report_limit(room: &str, limit: HistoryLimit, messages: usize) {
    static LOGGED: [Throttle; 3] = [const { Throttle::new(Duration::from_mins(1)) }; 3];
    dropped(metrics::ROOM_HISTORY, messages as u64);
    if let Some(held_back) = LOGGED[limit as usize].pass(Instant::now()) {
        let limit = setting_of(limit);
        tracing::warn!(?room, limit, held_back, "a room keeps fewer messages than its history setting; raise {limit}");
    }
}
