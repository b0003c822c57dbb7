//! A message as a session receives it.

/// A message or a command for the client of a [`Session`](super::Session).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    pub(super) topic: String,
    pub(super) payload: Vec<u8>,
    pub(super) command: Option<u64>,
}

impl Message {
    /// The topic, such as `sensors/7/temperature`.
    #[must_use]
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// The content. The updates of a ticker are JSON.
    #[must_use]
    pub fn payload(&self) -> &[u8] {
        &self.payload
    }

    /// The number of the command, if this is a command to the device. Its [reply](super::Session::reply) needs the
    /// number.
    #[must_use]
    pub fn command(&self) -> Option<u64> {
        self.command
    }
}
