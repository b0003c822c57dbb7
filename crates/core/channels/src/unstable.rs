//! Items that only the crates of Tickwire use. They may change in any release.

use std::sync::atomic::Ordering;

use tokio::sync::oneshot;

use crate::{ChannelHandle, Joined, handle::ChannelCommand};
pub use crate::{
    read_window::{AfterMessage, PingWindow, ReadWindow},
    redirect::Redirect,
    worker::watcher::{SocketCloser, SocketWatcher},
};

impl Joined {
    /// Keeps the broadcasts of a topic from the client, because its channel reads and pushes them itself.
    #[must_use]
    pub fn without_broadcasts(self) -> Self {
        Self { gets_broadcasts: false, ..self }
    }
}

impl ChannelHandle {
    /// Whether the channel should [`ChannelHandle::flush`] before it pushes more. The other channels of its socket can
    /// be the cause.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        self.behind().load(Ordering::Relaxed)
    }

    /// Completes when the socket has taken most of the earlier pushes, or the channel has ended. A channel must wait
    /// for one flush at a time.
    #[must_use]
    pub fn flush(&self) -> oneshot::Receiver<()> {
        let (sender, flushed) = oneshot::channel();
        self.behind().store(false, Ordering::Relaxed);
        self.send_unlimited(ChannelCommand::Flush(sender));
        flushed
    }
}
