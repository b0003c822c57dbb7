//! The pings with which a [`ReadWindow`](crate::ReadWindow) learns how far a client has read.

use tokio::sync::oneshot;

use super::{phoenix::Turn, poll_link::PollLink};
use crate::websocket::{Header, Opcode};

impl Turn<'_> {
    /// Drops `answered` when the pong arrives. With long polling, that is now, because nothing leaves the outbox before the client asks for it.
    pub(super) fn ping(&mut self, key: usize, answered: oneshot::Sender<()>) {
        if self.worker.custom_link::<PollLink>(key).is_some() {
            return;
        }
        let (sent, waiting) = self.phoenix.pings.entry(key).or_default();
        *sent += 1;
        waiting.retain(|(_, earlier)| !earlier.is_closed());
        waiting.push((*sent, answered));
        let number = sent.to_string();
        self.worker.push(key, [Header::new(Opcode::Ping, number.len()).as_ref(), number.as_bytes()].concat().into());
    }

    /// Returns whether a pong was expected. A client may answer only the last of several pings.
    pub(super) fn take_pong(&mut self, key: usize, payload: &[u8]) -> bool {
        let number = std::str::from_utf8(payload).ok().and_then(|text| text.parse::<u64>().ok());
        let Some((_, waiting)) = self.phoenix.pings.get_mut(&key) else { return false };
        waiting.extract_if(.., |(ping, _)| Some(*ping) <= number).count() > 0
    }
}

/// The number of pings that a socket was sent, and those without an answer.
pub(super) type Pings = (u64, Vec<(u64, oneshot::Sender<()>)>);
