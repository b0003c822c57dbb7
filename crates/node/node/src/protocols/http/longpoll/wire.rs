//! The messages to the node of a long-polling session. They can be large, so they use the bulk lane.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_channels::{PollAnswer, PollId, PollMessage, PublishAnswer};
use tickwire_proto::mesh::{v1 as pb, v1::server_poll_published::Outcome};
use tickwire_pubsub::{
    Lane,
    requests::{Notice, Request, write_message},
};

/// Waits for the messages of a session.
#[derive(Debug)]
pub struct Poll {
    pub(super) session: PollId,
    pub(super) number: u64,
    pub(super) window: Duration,
}

/// Passes messages of a client to its session.
#[derive(Debug)]
pub struct PollPublish {
    pub(super) session: PollId,
    pub(super) messages: Vec<PollMessage>,
}

/// The client of a poll has disconnected.
#[derive(Debug)]
pub struct PollLeft {
    pub(super) number: u64,
}

impl Request for Poll {
    type Answer = PollAnswer;
    const NUMBER: u32 = 5;
    const ANSWER_NUMBER: u32 = 5;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        let window_us = u64::try_from(self.window.as_micros()).unwrap_or(u64::MAX);
        write_message(&pb::ServerPoll { session: session_to_wire(self.session), number: self.number, window_us }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let pb::ServerPoll { session, number, window_us } = pb::ServerPoll::decode(body).ok()?;
        Some(Self { session: session_from_wire(&session)?, number, window: Duration::from_micros(window_us) })
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        let polled = match answer {
            PollAnswer::Messages(messages) => pb::ServerPolled { gone: false, messages: messages.clone() },
            PollAnswer::Nothing => pb::ServerPolled { gone: false, messages: Vec::new() },
            PollAnswer::Gone => pb::ServerPolled { gone: true, messages: Vec::new() },
        };
        write_message(&polled, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        let polled = pb::ServerPolled::decode(body).ok()?;
        Some(match polled.messages {
            _ if polled.gone => PollAnswer::Gone,
            messages if messages.is_empty() => PollAnswer::Nothing,
            messages => PollAnswer::Messages(messages),
        })
    }
}

impl Request for PollPublish {
    type Answer = PublishAnswer;
    const NUMBER: u32 = 6;
    const ANSWER_NUMBER: u32 = 6;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        let message = |message: &PollMessage| match message {
            PollMessage::Text(data) => pb::server_poll_publish::Message { data: data.clone(), binary: false },
            PollMessage::Binary(data) => pb::server_poll_publish::Message { data: data.clone(), binary: true },
        };
        let messages = self.messages.iter().map(message).collect();
        write_message(&pb::ServerPollPublish { session: session_to_wire(self.session), messages }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let publish = pb::ServerPollPublish::decode(body).ok()?;
        let message = |pb::server_poll_publish::Message { data, binary }| match binary {
            true => PollMessage::Binary(data),
            false => PollMessage::Text(data),
        };
        let messages = publish.messages.into_iter().map(message).collect();
        Some(Self { session: session_from_wire(&publish.session)?, messages })
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        let outcome = match answer {
            PublishAnswer::Taken => Outcome::Taken,
            PublishAnswer::Malformed => Outcome::Malformed,
            PublishAnswer::Gone => Outcome::Gone,
        };
        write_message(&pb::ServerPollPublished { outcome: outcome.into() }, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        match pb::ServerPollPublished::decode(body).ok()?.outcome() {
            Outcome::Taken => Some(PublishAnswer::Taken),
            Outcome::Malformed => Some(PublishAnswer::Malformed),
            Outcome::Gone => Some(PublishAnswer::Gone),
            Outcome::Unspecified => None,
        }
    }
}

impl Notice for PollLeft {
    const NUMBER: u32 = 2;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(&pb::ServerPollLeft { number: self.number }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        Some(Self { number: pb::ServerPollLeft::decode(body).ok()?.number })
    }
}

fn session_to_wire(session: PollId) -> Bytes {
    Bytes::copy_from_slice(&session.to_bytes())
}

fn session_from_wire(bytes: &[u8]) -> Option<PollId> {
    Some(PollId::from_bytes(bytes.try_into().ok()?))
}
