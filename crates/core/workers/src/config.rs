//! The configuration of the workers.

use std::{fmt, sync::Arc, time::Duration};

/// The number of workers, and their limits.
#[derive(Clone)]
pub struct PoolConfig {
    /// The number of threads. 0: one per core.
    pub workers: usize,
    /// The maximum number of messages in a worker's inbox. When it is full, the node accepts no new messages until the worker has caught up.
    pub inbox_capacity: usize,
    /// If the oldest message in the inbox is older than this, only the newest update of each topic is sent.
    pub conflate_after: Duration,
    /// The maximum number of unwritten bytes of a socket, not counting the frame that is being written. Beyond this, only the newest update per
    /// subscription is kept. If that is not enough, the socket is closed as a slow consumer. A socket with more than 1,000 subscriptions gets 1 KiB
    /// more for each further one.
    pub outbox_bytes_max: usize,
    /// A socket that accepts no data for this long is disconnected.
    pub write_timeout: Duration,
    /// The maximum number of connections that may wait for one worker to take them.
    pub adopting_max: usize,
    /// The size of the kernel's send buffer per socket, in bytes. `None`: the kernel decides. It may then buffer megabytes of outdated prices
    /// for a slow connection.
    pub send_buffer: Option<usize>,
    /// Called on each worker thread with its number before the worker starts, for example to pin the thread to a core.
    pub on_thread_start: Option<Arc<dyn Fn(usize) + Send + Sync>>,
}

impl fmt::Debug for PoolConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PoolConfig")
            .field("workers", &self.workers)
            .field("inbox_capacity", &self.inbox_capacity)
            .field("conflate_after", &self.conflate_after)
            .field("outbox_bytes_max", &self.outbox_bytes_max)
            .finish_non_exhaustive()
    }
}
