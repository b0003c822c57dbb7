//! Keeps a channel from pushing much more than its client has read.
//!
//! The buffers of two kernels and a proxy can hold minutes of small messages before a write blocks. But every WebSocket client answers a ping when
//! it has read all that came before it. So a ping follows every few kilobytes, and the channel waits while two have no answer.

use std::collections::VecDeque;

use tickwire_pubsub::Payload;
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::{ChannelHandle, HandleError, handle::ChannelCommand};

const BYTES_PER_PING: usize = 4 << 10;
const UNANSWERED_MAX: usize = 2;

/// The pushes of one channel that its client may not have read yet.
#[derive(Debug)]
pub struct ReadWindow {
    channel: ChannelHandle,
    bytes_since_ping: usize,
    pongs: VecDeque<oneshot::Receiver<()>>,
    /// Until then, only the socket limits the channel. So a client that ignores pings does not wait for ever.
    has_answered: bool,
}

impl ReadWindow {
    /// A ping follows the first push.
    #[must_use]
    pub fn new(channel: ChannelHandle) -> Self {
        Self { channel, bytes_since_ping: BYTES_PER_PING, pongs: VecDeque::new(), has_answered: false }
    }

    /// Pushes an event, and waits while much data is in the outbox of the socket.
    ///
    /// # Errors
    /// Like [`ChannelHandle::push`].
    pub async fn push(&mut self, event: &str, payload: Payload) -> Result<(), HandleError> {
        let is_large = payload.bytes().len() >= BYTES_PER_PING;
        self.bytes_since_ping += payload.bytes().len() + self.channel.topic().len();
        self.channel.push(event, payload)?;
        let is_due = self.bytes_since_ping >= BYTES_PER_PING;
        if is_due {
            self.bytes_since_ping = 0;
            self.ping();
        }
        // A flush costs a wake-up, and pongs already limit a series of small events.
        if is_large || (is_due && !self.has_answered) || self.channel.is_behind() {
            self.channel.flush().await.ok();
        }
        Ok(())
    }

    /// Waits until the client has read enough for another push.
    pub async fn opened(&mut self) {
        if self.pongs.len() >= UNANSWERED_MAX
            && let Some(oldest) = self.pongs.pop_front()
        {
            oldest.await.ok();
        }
    }

    fn ping(&mut self) {
        self.has_answered |= self.pongs.pop_front_if(|pong| pong.try_recv() != Err(TryRecvError::Empty)).is_some();
        if self.has_answered || self.pongs.is_empty() {
            let (answered, pong) = oneshot::channel();
            self.channel.send_unlimited(ChannelCommand::Ping(answered));
            self.pongs.push_back(pong);
        }
    }
}
