//! Typed requests and notices between the servers of a cluster.
//!
//! A subsystem defines a type for each of its messages, with [`Request`] or [`Notice`]. It sends them with a [`PeerClient`], and registers the
//! functions that receive them in [`Handlers`]. On the wire, a message is one field of `ServerRequest`, `ServerResponse` or `ServerNotice` in
//! `server.proto`, which also lists the numbers.

mod client;
mod envelope;
mod handlers;
#[cfg(test)]
mod tests;

use bytes::{Bytes, BytesMut};

pub use self::{
    client::{CallError, NodeAnswer, PeerClient},
    envelope::{decode_answer, encode_answer, encode_notice, encode_request, write_message},
    handlers::Handlers,
};
use crate::Lane;

/// A message to one node that gets an answer.
pub trait Request: Sized + Send + 'static {
    /// What the other node answers.
    type Answer: Send + 'static;

    /// The number of its field in `ServerRequest`.
    const NUMBER: u32;

    /// The number of the answer's field in `ServerResponse`.
    const ANSWER_NUMBER: u32;

    /// The lane that carries the request. Only messages of one lane keep their order.
    fn lane(&self) -> Lane;

    /// Appends the content of the request's field.
    fn encode(&self, body: &mut BytesMut);

    /// Reads a request. `None` if it is malformed, or of a newer version.
    fn decode(body: Bytes) -> Option<Self>;

    /// Appends the content of the answer's field.
    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut);

    /// Reads an answer. `None` if it is malformed.
    fn decode_answer(body: Bytes) -> Option<Self::Answer>;
}

/// A message to one node that gets no answer.
pub trait Notice: Sized + 'static {
    /// The number of its field in `ServerNotice`.
    const NUMBER: u32;

    /// The lane that carries the notice.
    fn lane(&self) -> Lane;

    /// Appends the content of the notice's field.
    fn encode(&self, body: &mut BytesMut);

    /// Reads a notice. `None` if it is malformed.
    fn decode(body: Bytes) -> Option<Self>;
}
