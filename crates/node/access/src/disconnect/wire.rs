//! The requests about disconnects, in protobuf.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_channels::survey::SocketNumber;
use tickwire_proto::mesh::{
    v1 as pb,
    v1::{server_disconnect::Whose, server_disconnects::Past},
};
use tickwire_pubsub::{
    Lane, PastDisconnect, RecentDisconnects,
    requests::{Request, write_message},
};

use super::{Clients, Disconnect};

/// The size of an answer. Older disconnects are left out, and the answer says so.
const ANSWER_BYTES_MAX: usize = 8 << 20;

/// Asks for the disconnects up to an age.
#[derive(Debug)]
pub struct ReadDisconnects {
    pub within: Duration,
}

fn to_wire(request: &Disconnect) -> pb::ServerDisconnect {
    let (whose, version) = match request {
        Disconnect::Clients(Clients::User(user), version) => (Whose::User(user.to_string()), *version),
        Disconnect::Clients(Clients::Id(id), version) => (Whose::Id(id.to_string()), *version),
        &Disconnect::Socket(SocketNumber { worker, number }) => {
            (Whose::Socket(pb::ServerSocketNumber { worker: worker.into(), number }), 0)
        }
    };
    pb::ServerDisconnect { whose: Some(whose), version }
}

fn from_wire(pb::ServerDisconnect { whose, version }: pb::ServerDisconnect) -> Option<Disconnect> {
    Some(match whose? {
        Whose::User(user) => Disconnect::Clients(Clients::User(user.into()), version),
        Whose::Id(id) => Disconnect::Clients(Clients::Id(id.into()), version),
        Whose::Socket(pb::ServerSocketNumber { worker, number }) => {
            Disconnect::Socket(SocketNumber { worker: u16::try_from(worker).ok()?, number })
        }
    })
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl Request for Disconnect {
    type Answer = ();
    const NUMBER: u32 = 2;
    const ANSWER_NUMBER: u32 = 2;

    fn lane(&self) -> Lane {
        Lane::Control
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(&to_wire(self), body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        from_wire(pb::ServerDisconnect::decode(body).ok()?)
    }

    fn encode_answer((): &(), _: &mut BytesMut) {}

    fn decode_answer(_: Bytes) -> Option<Self::Answer> {
        Some(())
    }
}

impl Request for ReadDisconnects {
    type Answer = RecentDisconnects<Clients>;
    const NUMBER: u32 = 27;
    const ANSWER_NUMBER: u32 = 26;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(&pb::ServerDisconnectsRequest { within_ms: millis(self.within) }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        Some(Self { within: Duration::from_millis(pb::ServerDisconnectsRequest::decode(body).ok()?.within_ms) })
    }

    fn encode_answer(recent: &Self::Answer, body: &mut BytesMut) {
        let mut answer = pb::ServerDisconnects { past: Vec::new(), complete_ms: millis(recent.complete_for) };
        let mut bytes = 0;
        for PastDisconnect { whose, version, age } in recent.past.iter().rev() {
            let past =
                Past { disconnect: Some(to_wire(&Disconnect::Clients(whose.clone(), *version))), age_ms: millis(*age) };
            bytes += past.encoded_len();
            if bytes > ANSWER_BYTES_MAX {
                answer.complete_ms = answer.complete_ms.min(past.age_ms);
                break;
            }
            answer.past.push(past);
        }
        answer.past.reverse();
        write_message(&answer, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        let pb::ServerDisconnects { past, complete_ms } = pb::ServerDisconnects::decode(body).ok()?;
        let read = |Past { disconnect, age_ms }| match from_wire(disconnect?)? {
            Disconnect::Clients(whose, version) => {
                Some(PastDisconnect { whose, version, age: Duration::from_millis(age_ms) })
            }
            Disconnect::Socket(_) => None,
        };
        Some(RecentDisconnects {
            past: past.into_iter().filter_map(read).collect(),
            complete_for: Duration::from_millis(complete_ms),
        })
    }
}
