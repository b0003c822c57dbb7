//! Commands from other threads to a worker.

use std::{collections::VecDeque, fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::{
    client::Client, link::Link, protocol::ProtocolNumber, retiring::Retirement, surveying::Survey, wakeup::WakeupFlag,
};

/// The capacity for commands that is kept after a burst.
const COMMANDS_KEPT: usize = 4_096;

/// A command to a worker.
pub(crate) enum Command {
    Adopt(Box<Adoption>),
    Drain(Duration),
    Retire(Box<Retirement>),
    /// Close the socket with this number.
    Disconnect(u64),
    Survey(Box<Survey>),
    Exit,
}

/// A connection after its handshake.
pub(crate) struct Adoption {
    pub(crate) link: Link,
    pub(crate) client: Arc<dyn Client>,
    pub(crate) protocol: ProtocolNumber,
    pub(crate) leftover: Bytes,
}

/// Commands that wait for one worker. Whoever sends them must limit their number.
pub struct CommandQueue<C> {
    /// `None` after the worker has ended, because nothing would handle further commands.
    commands: Mutex<Option<Vec<C>>>,
    wakeup: Arc<WakeupFlag>,
}

impl<C> CommandQueue<C> {
    pub(crate) fn new(wakeup: Arc<WakeupFlag>) -> Self {
        Self { commands: Mutex::new(Some(Vec::new())), wakeup }
    }

    /// Queues a command and wakes the worker. `false`: the worker has ended, and the command is dropped.
    pub fn send(&self, command: C) -> bool {
        let queued = self.queue(command);
        if queued {
            self.wakeup.wake();
        }
        queued
    }

    /// Queues a command without waking the worker.
    pub(crate) fn queue(&self, command: C) -> bool {
        match self.commands.lock().as_mut() {
            Some(commands) => commands.push(command),
            None => return false,
        }
        true
    }

    /// Whether the worker still accepts commands.
    pub fn is_open(&self) -> bool {
        self.commands.lock().is_some()
    }

    /// Moves all queued commands into `into`.
    pub fn take(&self, into: &mut VecDeque<C>) {
        let mut commands = self.commands.lock();
        let Some(commands) = commands.as_mut().filter(|commands| !commands.is_empty()) else { return };
        into.extend(commands.drain(..));
        if commands.capacity() > COMMANDS_KEPT {
            commands.shrink_to(COMMANDS_KEPT);
        }
    }

    /// Returns the queued commands, and accepts no further ones.
    pub fn close(&self) -> Vec<C> {
        self.commands.lock().take().unwrap_or_default()
    }
}

impl<C> fmt::Debug for CommandQueue<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CommandQueue").field("is_open", &self.is_open()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise, a connection that waits for an ended worker would be counted until the node stops.
    #[test]
    fn ended_worker_accepts_no_commands() {
        let poll = mio::Poll::new().unwrap();
        let wakeup = Arc::new(WakeupFlag::new(mio::Waker::new(poll.registry(), mio::Token(0)).unwrap()));
        let queue = CommandQueue::new(wakeup);
        assert!(queue.is_open() && queue.send("exit"));
        assert_eq!(queue.close(), ["exit"]);
        assert!(!queue.is_open() && !queue.send("exit"));
    }
}
