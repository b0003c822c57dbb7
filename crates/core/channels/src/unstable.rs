//! Items that only the crates of Tickwire use. They may change in any release.

use std::sync::atomic::Ordering;

use tokio::sync::oneshot;

use crate::{ChannelHandle, Joined, handle::ChannelCommand};

pub use crate::{
    read_window::ReadWindow,
    worker::watcher::{SocketCloser, SocketWatcher, watch_sockets},
};

/// Keeps the broadcasts of a topic from the client, because its channel reads and pushes them itself.
#[must_use]
pub fn without_broadcasts(joined: Joined) -> Joined {
    Joined { gets_broadcasts: false, ..joined }
}

/// Whether the channel should [`flush`] before it pushes more. The other channels of its socket can be the cause.
#[must_use]
pub fn is_behind(handle: &ChannelHandle) -> bool {
    handle.behind().load(Ordering::Relaxed)
}

/// Completes when the socket has taken most of the earlier pushes, or the channel has ended. A channel must wait for one flush at a time.
#[must_use]
pub fn flush(handle: &ChannelHandle) -> oneshot::Receiver<()> {
    let (sender, flushed) = oneshot::channel();
    handle.behind().store(false, Ordering::Relaxed);
    handle.send_unlimited(ChannelCommand::Flush(sender));
    flushed
}
