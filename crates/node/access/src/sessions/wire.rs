//! The requests about the sessions of users, in protobuf.

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_channels::PollId;
use tickwire_presence::{ConnectionId, Precedence, SessionAnswer, SessionQuery, UserConnection};
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};

/// Asks a node for its sessions of some users.
#[derive(Debug)]
pub struct ListSessions(pub(super) Vec<SessionQuery>);

/// Asks the node of a long-polling session whether the limit has ended it.
#[derive(Debug)]
pub struct IsPollLimited(pub(super) PollId);

impl Request for ListSessions {
    type Answer = SessionAnswer;
    const NUMBER: u32 = 40;
    const ANSWER_NUMBER: u32 = 40;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        let query = |it: &SessionQuery| pb::UserSessionQuery { user: it.user.to_string(), announces: it.announces };
        write_message(&pb::ServerUserSessionsRequest { queries: self.0.iter().map(query).collect() }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let query = |pb::UserSessionQuery { user, announces }| SessionQuery { user: user.into(), announces };
        Some(Self(pb::ServerUserSessionsRequest::decode(body).ok()?.queries.into_iter().map(query).collect()))
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        let user = |connections: &Vec<UserConnection>| pb::UserSessionRanks {
            connections: connections.iter().map(encode_connection).collect(),
            ..pb::UserSessionRanks::default()
        };
        write_message(&pb::ServerUserSessions { users: answer.iter().map(user).collect() }, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        let user = |user: pb::UserSessionRanks| user.connections.into_iter().map(decode_connection).collect();
        Some(pb::ServerUserSessions::decode(body).ok()?.users.into_iter().map(user).collect())
    }
}

impl Request for IsPollLimited {
    type Answer = bool;
    const NUMBER: u32 = 41;
    const ANSWER_NUMBER: u32 = 41;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(&pb::ServerPollLimitedRequest { session: Bytes::copy_from_slice(&self.0.to_bytes()) }, body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        let session = pb::ServerPollLimitedRequest::decode(body).ok()?.session;
        Some(Self(PollId::from_bytes(session[..].try_into().ok()?)))
    }

    fn encode_answer(limited: &bool, body: &mut BytesMut) {
        write_message(&pb::ServerPollLimited { limited: *limited }, body);
    }

    fn decode_answer(body: Bytes) -> Option<bool> {
        Some(pb::ServerPollLimited::decode(body).ok()?.limited)
    }
}

fn encode_connection(
    UserConnection { id, session, precedence, logins, client }: &UserConnection,
) -> pb::UserConnection {
    let precedence = match precedence {
        Precedence::Newer => pb::user_connection::Precedence::Newer,
        Precedence::Older => pb::user_connection::Precedence::Older,
        Precedence::GivesWay => pb::user_connection::Precedence::GivesWay,
    };
    pb::UserConnection {
        started_us: id.started_us,
        random: id.random,
        session_started_us: session.started_us,
        session_random: session.random,
        precedence: precedence.into(),
        logins: logins.clone(),
        client: *client,
    }
}

fn decode_connection(connection: pb::UserConnection) -> UserConnection {
    let precedence = match connection.precedence() {
        pb::user_connection::Precedence::Newer => Precedence::Newer,
        pb::user_connection::Precedence::Older => Precedence::Older,
        // A precedence of a later version must not displace a session of this one.
        pb::user_connection::Precedence::GivesWay | pb::user_connection::Precedence::Unspecified => {
            Precedence::GivesWay
        }
    };
    UserConnection {
        id: ConnectionId { started_us: connection.started_us, random: connection.random },
        session: ConnectionId { started_us: connection.session_started_us, random: connection.session_random },
        precedence,
        logins: connection.logins,
        client: connection.client,
    }
}
