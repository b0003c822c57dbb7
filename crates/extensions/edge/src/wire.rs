//! The requests about the devices at sites, and the runs and times of queued messages, in protobuf.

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

/// To a node with links of sites, and from there to an edge node.
#[derive(Debug, Clone)]
pub enum SiteRequest {
    /// Has the node the link of a site that may have this device?
    Find(String),
    Command {
        device: String,
        payload: Bytes,
        wants_reply: bool,
        deadline: Duration,
        /// To an edge node: by the clock in its heartbeats.
        expires_at: Option<Duration>,
        /// To a node of the core: its latest end, in microseconds since the Unix epoch.
        awaited_until_us: Option<i64>,
    },
    List,
}

/// Each request fills one field.
#[derive(Debug, Default)]
pub struct SiteAnswer {
    /// The age of the newest such link.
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

impl Request for SiteRequest {
    type Answer = SiteAnswer;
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

    fn encode_answer(answer: &SiteAnswer, body: &mut BytesMut) {
        let name = |outcome| OUTCOMES.into_iter().find(|(_, known)| known == outcome).map_or("", |(name, _)| name);
        let (outcome, reply) = match &answer.outcome {
            Some(CommandOutcome::Replied(reply)) => (REPLIED, reply.clone()),
            outcome => (outcome.as_ref().map_or("", name), Bytes::new()),
        };
        let (linked_ms, devices) = (answer.linked_for.map(millis), answer.devices.clone());
        write_message(&pb::ServerSiteAnswer { linked_ms, outcome: outcome.to_owned(), reply, devices }, body);
    }

    fn decode_answer(body: Bytes) -> Option<SiteAnswer> {
        let pb::ServerSiteAnswer { linked_ms, outcome, reply, devices } = pb::ServerSiteAnswer::decode(body).ok()?;
        let known = OUTCOMES.into_iter().find(|(name, _)| *name == outcome).map(|(_, known)| known);
        let outcome = if outcome == REPLIED { Some(CommandOutcome::Replied(reply)) } else { known };
        Some(SiteAnswer { linked_for: linked_ms.map(Duration::from_millis), outcome, devices })
    }
}

/// Adds the run of the edge node and the time to an encoded message.
pub(super) fn with_origin(mut message: Vec<u8>, run: u64, queued_us: i64) -> Vec<u8> {
    message.extend(pb::SiteMessage { run, queued_us, ..pb::SiteMessage::default() }.encode_to_vec());
    message
}

/// `None` for a message that version 0.4.0 has queued.
pub(super) fn run_of(message: &Bytes) -> Option<u64> {
    Some(pb::SiteMessage::decode(message.clone()).ok()?.run).filter(|run| *run != 0)
}

/// When a message was queued, by the clock of its site. `None` if version 0.4.0 has done it.
pub(super) fn queued_us_of(message: &Bytes) -> Option<i64> {
    Some(pb::SiteMessage::decode(message.clone()).ok()?.queued_us).filter(|at| *at != 0)
}
