//! Tells the server when a socket opens and closes, and lets it close that socket alone.

use std::{
    fmt,
    sync::{Arc, Weak},
};

use super::{Command, PollId, Shared, Workers};
use crate::{close::CloseReason, socket::SocketInfo};

/// Sees each socket and long-polling session. Its methods run on the workers, so they must not block.
pub trait SocketWatcher: Send + Sync {
    /// A worker has taken a socket that has a user.
    fn opened(&self, socket: &SocketInfo, closer: SocketCloser);

    /// Such a socket ends. Returns the code and the text of its close frame, if they differ from those of `reason`.
    fn closing(&self, socket: &SocketInfo, reason: CloseReason) -> Option<(u16, &'static str)>;
}

/// Closes one socket from any thread.
pub struct SocketCloser {
    /// Set for a long-polling session.
    pub poll: Option<PollId>,
    pub(super) worker: Arc<Shared>,
    pub(super) key: usize,
    /// Tells the socket from a later one with the same key.
    pub(super) socket: Weak<SocketInfo>,
}

impl SocketCloser {
    /// Closes the socket with [`CloseReason::Disconnected`], unless it has ended.
    pub fn close(self) {
        self.worker.send_command(Command::Close(self.key, self.socket));
    }
}

impl fmt::Debug for SocketCloser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SocketCloser").field("key", &self.key).finish_non_exhaustive()
    }
}

impl Workers {
    /// Sets the watcher of all later sockets. The first watcher stays.
    pub fn watch_sockets(&self, watcher: Box<dyn SocketWatcher>) {
        if let Some(worker) = self.workers.first() {
            worker.node.watcher.get_or_init(|| watcher);
        }
    }
}
