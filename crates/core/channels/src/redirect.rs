//! Lets a join receive the messages of another topic, its *source*, under the name that its client has joined.

use std::{borrow::Cow, sync::Arc};

use bytes::Bytes;
use tickwire_pubsub::{Payload, Topic};

use crate::{
    ChannelHandle, Router,
    deflate::{compressed_frame, inflate},
    json,
    serializer::Wire,
    socket::SocketInfo,
    websocket::{Header, Opcode},
};

/// Chooses the sources of joins. It runs on the workers, so it must not block.
pub trait Redirect: Send + Sync + 'static {
    /// Whether a join with these parameters lets the server choose.
    fn is_wanted(&self, params: &Payload) -> bool;

    /// The topic itself, or another one. The kind of that topic still decides on the join.
    fn source(&self, socket: &SocketInfo, topic: &Topic) -> Topic;
}

impl Router {
    /// Sets who chooses the sources of joins.
    #[must_use]
    pub fn with_redirect(mut self, redirect: Arc<dyn Redirect>) -> Self {
        self.redirect = Some(redirect);
        self
    }

    /// `None` unless the join lets the server choose.
    pub(crate) fn source_of(&self, socket: &SocketInfo, topic: &Topic, params: &Payload) -> Option<Topic> {
        self.redirect.as_ref().filter(|redirect| redirect.is_wanted(params)).map(|it| it.source(socket, topic))
    }

    /// Whether a channel would get another source if its client joined again.
    pub(crate) fn has_other_source(&self, socket: &SocketInfo, channel: &ChannelHandle) -> bool {
        let topic = channel.topic();
        let present = || self.redirect.as_ref().map_or_else(|| topic.clone(), |it| it.source(socket, topic));
        channel.chosen_source().is_some_and(|source| *source != present())
    }
}

/// Replaces the topic in the frames that all subscribers of a source share.
pub(crate) struct Renaming {
    wire: Wire,
    /// Both are JSON strings.
    source: Vec<u8>,
    joined: Vec<u8>,
}

impl Renaming {
    pub(crate) fn new(wire: Wire, source: &Topic, channel: &ChannelHandle) -> Self {
        Self { wire, source: quoted(source), joined: quoted(channel.topic()) }
    }

    /// A binary message has no JSON, and stays as it is.
    pub(crate) fn apply(&self, frame: &[u8]) -> Bytes {
        self.renamed(frame).unwrap_or_else(|| Bytes::copy_from_slice(frame))
    }

    fn renamed(&self, frame: &[u8]) -> Option<Bytes> {
        let text = text_of(frame)?;
        // Both formats have the topic before the event and the payload.
        let start = text.windows(self.source.len()).position(|part| part == self.source)?;
        let before = &text[..start];
        let after = &text[start + self.source.len()..];

        Some(match self.wire.deflate {
            Some(window) => compressed_frame(Opcode::Text, &[before, &self.joined, after].concat(), window),
            None => {
                let header = Header::new(Opcode::Text, before.len() + self.joined.len() + after.len());
                [header.as_ref(), before, &self.joined, after].concat().into()
            }
        })
    }
}

fn quoted(topic: &Topic) -> Vec<u8> {
    let mut json = Vec::new();
    json::write_string(&mut json, topic);
    json
}

/// The message of a text frame that this server has encoded (RFC 6455 §5.2, RFC 7692 §6).
fn text_of(frame: &[u8]) -> Option<Cow<'_, [u8]>> {
    const PLAIN: u8 = 0x81;
    const COMPRESSED: u8 = 0xc1;

    let ([first, 127, _, _, _, _, _, _, _, _, data @ ..] | [first, 126, _, _, data @ ..] | [first, _, data @ ..]) =
        frame
    else {
        return None;
    };
    match *first {
        PLAIN => Some(Cow::Borrowed(data)),
        COMPRESSED => inflate(data, u32::MAX as usize).ok().map(Cow::Owned),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        deflate::Window,
        serializer::{WireFormat, broadcast_frame},
    };

    #[test]
    fn renamed_frame_equals_that_of_the_joined_topic() {
        let (source, joined) = ("ticker:DELAYED.A/B", "ticker:A/B");
        let json = |topic| quoted(&Topic::new(topic).unwrap());
        let wires = WireFormat::ALL.map(|format| [None, Some(Window::Full)].map(|deflate| Wire { format, deflate }));

        for wire in wires.concat() {
            let renaming = Renaming { wire, source: json(source), joined: json(joined) };
            for length in (0..130).chain([65_450, 70_000]) {
                let payload = Payload::Json(format!(r#"["{source}","{}"]"#, "a".repeat(length)).into());
                let frame = |topic| broadcast_frame(wire, topic, "update", &payload).unwrap();
                assert_eq!(renaming.apply(&frame(source)), frame(joined), "{length}");
            }
        }
    }
}
