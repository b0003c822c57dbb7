//! The requests about the devices at edge locations, in protobuf.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_broker::CommandOutcome;
use tickwire_devices::messages::COMMAND_DEADLINE_MAX;
use tickwire_proto::mesh::{
    v1 as pb,
    v1::server_site_request::{Body, Command},
};
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};

/// Goes to a core node that has links to edge nodes, and from there to an edge node.
#[derive(Debug, Clone)]
pub enum EdgeDeviceRequest {
    /// Asks whether the core node has a link to an edge location that may have this device.
    Find(String),
    Command {
        device: String,
        payload: Bytes,
        wants_reply: bool,
        deadline: Duration,
        /// For an edge node: when the command expires, by the clock in its heartbeats.
        expires_at: Option<Duration>,
        /// For a core node: when the sender stops waiting, in microseconds since the Unix epoch.
        awaited_until_us: Option<i64>,
    },
    List,
}

/// Each request fills one field.
#[derive(Debug, Default)]
pub struct EdgeDeviceAnswer {
    /// How long the newest link to such a location has been active.
    pub(super) linked_for: Option<Duration>,
    pub(super) outcome: Option<CommandOutcome>,
    pub(super) devices: Vec<String>,
}

const OUTCOMES: [(&str, CommandOutcome); 6] = [
    ("sent", CommandOutcome::Sent),
    ("delivered", CommandOutcome::Delivered),
    ("timeout", CommandOutcome::Timeout),
    ("offline", CommandOutcome::Offline),
    ("queue_full", CommandOutcome::QueueFull),
    ("unreachable", CommandOutcome::Unreachable),
];

const REPLIED: &str = "replied";

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl Request for EdgeDeviceRequest {
    type Answer = EdgeDeviceAnswer;
    const NUMBER: u32 = 23;
    const ANSWER_NUMBER: u32 = 22;

    fn lane(&self) -> Lane {
        if matches!(self, Self::List) { Lane::Bulk } else { Lane::Ingest }
    }

    fn encode(&self, body: &mut BytesMut) {
        let request = match self.clone() {
            Self::Find(device) => Body::Find(device),
            Self::Command { device, payload, wants_reply, deadline, expires_at, awaited_until_us } => {
                Body::Command(Command {
                    device,
                    payload,
                    wants_reply,
                    deadline_ms: millis(deadline),
                    expires_ms: expires_at.map(millis),
                    awaited_until_us,
                })
            }
            Self::List => Body::List(true),
        };
        write_message(&pb::ServerSiteRequest { body: Some(request) }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        Some(match pb::ServerSiteRequest::decode(body).ok()?.body? {
            Body::Find(device) => Self::Find(device),
            Body::Command(Command { device, payload, wants_reply, deadline_ms, expires_ms, awaited_until_us }) => {
                let deadline = Duration::from_millis(deadline_ms).min(COMMAND_DEADLINE_MAX);
                Self::Command {
                    device,
                    payload,
                    wants_reply,
                    deadline,
                    expires_at: expires_ms.map(Duration::from_millis),
                    awaited_until_us,
                }
            }
            Body::List(_) => Self::List,
        })
    }

    fn encode_answer(answer: &EdgeDeviceAnswer, body: &mut BytesMut) {
        let name = |outcome| OUTCOMES.into_iter().find(|(_, known)| known == outcome).map_or("", |(name, _)| name);
        let (outcome, reply) = match &answer.outcome {
            Some(CommandOutcome::Replied(reply)) => (REPLIED, reply.clone()),
            outcome => (outcome.as_ref().map_or("", name), Bytes::new()),
        };
        let linked_ms = answer.linked_for.map(millis);
        let devices = answer.devices.clone();
        write_message(&pb::ServerSiteAnswer { linked_ms, outcome: outcome.to_owned(), reply, devices }, body);
    }

    fn decode_answer(body: Bytes) -> Option<EdgeDeviceAnswer> {
        let pb::ServerSiteAnswer { linked_ms, outcome, reply, devices } = pb::ServerSiteAnswer::decode(body).ok()?;
        let known = OUTCOMES.into_iter().find(|(name, _)| *name == outcome).map(|(_, known)| known);
        let outcome = if outcome == REPLIED { Some(CommandOutcome::Replied(reply)) } else { known };
        Some(EdgeDeviceAnswer { linked_for: linked_ms.map(Duration::from_millis), outcome, devices })
    }
}
