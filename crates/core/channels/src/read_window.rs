//! Keeps a sender from running far ahead of what its client has read.
//!
//! The buffers of two kernels and a proxy can hold minutes of small messages before a write blocks. But a client
//! answers a ping when it has read all that came before it. So a ping follows every few kilobytes, and the sender waits
//! while two have no answer.

use std::collections::VecDeque;

use tickwire_pubsub::Payload;
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::{ChannelHandle, HandleError, handle::ChannelCommand};

const BYTES_PER_PING: usize = 4 << 10;
const UNANSWERED_MAX: u64 = 2;

/// Decides when to ping and when to wait, whatever the protocol. Pure.
#[derive(Debug, Default)]
pub struct PingWindow {
    bytes_since_ping: usize,
    /// The numbers of the last ping and of the last answered one.
    sent: u64,
    answered: u64,
}

/// What has to follow a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AfterMessage {
    /// The next message.
    Nothing,
    /// The ping with this number.
    Ping(u64),
    /// A ping is due, but the client has never answered one. So that it does not wait for ever, only its connection
    /// limits the sender.
    Unconfirmed,
}

impl PingWindow {
    /// The number of a new ping. Send the first one before any data, so that it is answered before a backlog can grow.
    pub fn ping(&mut self) -> u64 {
        self.bytes_since_ping = 0;
        self.sent += 1;
        self.sent
    }

    /// Counts a message.
    pub fn send(&mut self, bytes: usize) -> AfterMessage {
        self.bytes_since_ping += bytes;
        if self.bytes_since_ping < BYTES_PER_PING {
            return AfterMessage::Nothing;
        }

        if self.answered == 0 {
            self.bytes_since_ping = 0;
            return AfterMessage::Unconfirmed;
        }
        AfterMessage::Ping(self.ping())
    }

    /// Notes the answer to a ping, which also counts for all earlier ones.
    pub fn answer(&mut self, ping: u64) {
        self.answered = ping.clamp(self.answered, self.sent);
    }

    /// Whether the client has read enough for another message.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.sent - self.answered < UNANSWERED_MAX
    }
}

/// A [`PingWindow`] for the pushes of one channel, with the pings of its WebSocket.
#[derive(Debug)]
pub struct ReadWindow {
    channel: ChannelHandle,
    window: PingWindow,
    pongs: VecDeque<(u64, oneshot::Receiver<()>)>,
}

impl ReadWindow {
    /// Sends the first ping.
    #[must_use]
    pub fn new(channel: ChannelHandle) -> Self {
        let mut new = Self { channel, window: PingWindow::default(), pongs: VecDeque::new() };
        let first = new.window.ping();
        new.ping(first);
        new
    }

    /// Pushes an event, and waits while much data is in the outbox of the socket.
    ///
    /// # Errors
    /// Like [`ChannelHandle::push`].
    pub async fn push(&mut self, event: &str, payload: Payload) -> Result<(), HandleError> {
        let bytes = payload.bytes().len();
        self.channel.push(event, payload)?;

        while let Some((ping, _)) = self.pongs.pop_front_if(|(_, pong)| pong.try_recv() != Err(TryRecvError::Empty)) {
            self.window.answer(ping);
        }
        let next = self.window.send(bytes + self.channel.topic().len());
        if let AfterMessage::Ping(number) = next {
            self.ping(number);
        }

        // A flush costs a wake-up, and pongs already limit a series of small events.
        if bytes >= BYTES_PER_PING || next == AfterMessage::Unconfirmed || self.channel.is_behind() {
            self.channel.flush().await.ok();
        }
        Ok(())
    }

    /// Waits until the client has read enough for another push.
    pub async fn opened(&mut self) {
        while !self.window.is_open()
            && let Some((ping, pong)) = self.pongs.pop_front()
        {
            pong.await.ok();
            self.window.answer(ping);
        }
    }

    fn ping(&mut self, number: u64) {
        let (answered, pong) = oneshot::channel();
        self.channel.send_unlimited(ChannelCommand::Ping(answered));
        self.pongs.push_back((number, pong));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn window_closes_only_for_a_client_that_answers() {
        let mut window = PingWindow::default();
        let first = window.ping();
        assert_eq!([0; 3].map(|_| window.send(BYTES_PER_PING)), [AfterMessage::Unconfirmed; 3]);
        assert!(window.is_open());

        window.answer(first);
        assert_eq!(window.send(BYTES_PER_PING - 1), AfterMessage::Nothing);
        assert_eq!([1, BYTES_PER_PING].map(|bytes| window.send(bytes)), [2, 3].map(AfterMessage::Ping));
        assert!(!window.is_open());

        window.answer(u64::MAX);
        window.answer(first);
        assert!(window.is_open());
        assert_eq!([0; 2].map(|_| window.send(BYTES_PER_PING)), [4, 5].map(AfterMessage::Ping));
        assert!(!window.is_open());
    }
}
