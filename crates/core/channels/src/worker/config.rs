//! The configuration of the workers.

use std::{
    fmt,
    num::NonZeroU32,
    sync::Arc,
    time::{Duration, Instant},
};

use tickwire_workers::PoolConfig;

use crate::socket::SocketInfo;

/// Decides whether a socket may join one more topic. The error is the label of a metric. It is called on the worker threads for every join, and
/// must not block.
pub type JoinLimit = Arc<dyn Fn(&SocketInfo, Instant) -> Result<(), &'static str> + Send + Sync>;

/// The number of workers, and their limits.
#[derive(Clone)]
pub struct WorkersConfig {
    /// The number of threads. 0: one per core.
    pub workers: usize,
    /// The maximum number of messages in a worker's inbox. When it is full, the node accepts no new messages until the worker has caught up.
    pub inbox_capacity: usize,
    /// If the oldest message in the inbox is older than this, only the newest update of each topic is sent.
    pub conflate_after: Duration,
    /// The maximum number of unwritten bytes of a socket, not counting the frame that is being written. Beyond this, only the newest update per
    /// channel is kept. If that is not enough, the socket is closed with 1013 `slow_consumer`.
    pub outbox_bytes_max: usize,
    /// A socket that accepts no data for this long is disconnected, `write_timeout`.
    pub write_timeout: Duration,
    /// A join that takes longer than this is refused with `join timeout`.
    pub join_timeout: Duration,
    /// The maximum number of joins per second on the whole node, which is also the largest burst. Further joins are refused with `busy`. `None`:
    /// no limit.
    pub joins_per_second: Option<NonZeroU32>,
    /// An additional limit, for example per user. Joins beyond it are refused with `busy`. It is checked before the limit of the node, so that
    /// refused joins do not use up the node's rate.
    pub join_limit: Option<JoinLimit>,
    /// The maximum number of messages that may wait for one pending join. Further messages are refused with `join pending`.
    pub pending_messages_max: usize,
    /// The maximum number of bytes that may wait for all pending joins of one socket.
    pub pending_bytes_max: usize,
    /// The maximum number of connections that may wait for one worker to take them.
    pub adopting_max: usize,
    /// The size of the kernel's send buffer per socket, in bytes. `None`: the kernel decides. It may then buffer megabytes of outdated prices
    /// for a slow connection.
    pub send_buffer: Option<usize>,
    /// Called on each worker thread with its number before the worker starts, for example to pin the thread to a core.
    pub on_thread_start: Option<Arc<dyn Fn(usize) + Send + Sync>>,
}

impl Default for WorkersConfig {
    fn default() -> Self {
        Self {
            workers: 0,
            inbox_capacity: 65_536,
            conflate_after: Duration::from_millis(10),
            outbox_bytes_max: 1 << 20,
            write_timeout: Duration::from_secs(30),
            join_timeout: Duration::from_secs(5),
            joins_per_second: None,
            join_limit: None,
            pending_messages_max: 64,
            pending_bytes_max: 1 << 20,
            adopting_max: 4_096,
            send_buffer: None,
            on_thread_start: None,
        }
    }
}

impl WorkersConfig {
    pub(super) fn pool(&self) -> PoolConfig {
        PoolConfig {
            workers: self.workers,
            inbox_capacity: self.inbox_capacity,
            conflate_after: self.conflate_after,
            outbox_bytes_max: self.outbox_bytes_max,
            write_timeout: self.write_timeout,
            adopting_max: self.adopting_max,
            send_buffer: self.send_buffer,
            on_thread_start: self.on_thread_start.clone(),
        }
    }
}

impl fmt::Debug for WorkersConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkersConfig")
            .field("workers", &self.workers)
            .field("inbox_capacity", &self.inbox_capacity)
            .field("conflate_after", &self.conflate_after)
            .field("outbox_bytes_max", &self.outbox_bytes_max)
            .finish_non_exhaustive()
    }
}
