//! Publishes the messages of clients, once for all retransmissions of a request.

use tickwire_broker::{Message, Qos, is_valid_topic};
use tickwire_faults::mutated;

use super::{
    Server,
    format::Format,
    login::Caller,
    request::{Request, check_length, shown},
    respond::Reply,
    uploads::{Payload, UploadBlock},
};
use crate::{
    CoapMutation, Refusal, RefusalKind, Transport,
    packet::{Block, Code, Kind},
};

/// A fast client reuses its message ids within their lifetime, so a datagram only counts as a retransmission within
/// this many requests.
const REPEATS_WITHIN: u32 = 32_768;

/// With a token of this many bytes, two equal datagrams are the same request even if their addresses differ.
const UNIQUE_TOKEN_BYTES: usize = 4;

/// The result of a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Outcome {
    /// The code of the response. It is empty while the request runs.
    code: Code,
    publisher: Publisher,
}

/// How far the publications of a client have come.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Publisher {
    /// Counts its requests that were not retransmissions.
    requests: u32,
    /// A digest of the endpoint of the last one.
    endpoint: u16,
    /// Counts the changes of that endpoint.
    moves: u16,
}

impl Publisher {
    /// The state after a new request from this endpoint.
    fn next(self, endpoint: u16) -> Self {
        let moves = self.moves.wrapping_add((endpoint != self.endpoint).into());
        Self { requests: self.requests.wrapping_add(1), endpoint, moves }
    }

    /// Whether a datagram is a retransmission of an equal one, which led to the state `earlier`.
    fn repeats(self, earlier: Self, endpoint: u16, has_unique_token: bool) -> bool {
        // The counters begin again if the node has forgotten the client.
        let is_recent = self.requests.checked_sub(earlier.requests).is_none_or(|since| since < REPEATS_WITHIN);
        // A program that is started for each message has a new port and the same token each time. Only its random
        // message id differs, so an equal datagram after many new ports is a coincidence.
        let is_same_program =
            has_unique_token || endpoint == earlier.endpoint || self.moves.saturating_sub(earlier.moves) <= 1;
        is_recent && is_same_program
    }
}

/// Checks the size of a payload, or of the upload that it belongs to.
pub(super) fn check_size(request: &Request<'_>, block: Option<Block>, max: usize, limit: &str) -> Result<(), Refusal> {
    let end = block.map_or(0, Block::offset) + request.payload.len();
    if end.max(request.size.unwrap_or(0) as usize) > max {
        return Err(RefusalKind::TooLarge.because(format!("the payload has more than {max} bytes{limit}")));
    }
    Ok(())
}

impl Server {
    /// Serves POST, PUT and DELETE on a topic.
    pub(super) fn publish(
        &mut self,
        caller: &Caller,
        request: &Request<'_>,
        reply: &Reply,
        topic: &str,
    ) -> Result<(), Refusal> {
        let now = self.now();
        // The token names the client, so a retransmission may come from another address.
        let is_by_token = reply.peer.transport == Transport::Udp && caller.client.is_some();
        let endpoint = (!is_by_token).then_some(reply.peer);
        let digest = reply.header.map(|_| self.sender.addresses.digest((endpoint, request.bytes)));
        let before = caller.client.map(|index| self.clients[index].publisher).unwrap_or_default();
        let [low, high, ..] = self.sender.addresses.digest(reply.peer).to_le_bytes();
        let from = u16::from_le_bytes([low, high]);
        if let Some(&earlier) = digest.and_then(|digest| self.publications.get(digest, now))
            && before.repeats(earlier.publisher, from, reply.token.as_bytes().len() >= UNIQUE_TOKEN_BYTES)
            && !mutated(CoapMutation::RepeatPublished)
        {
            self.sender.counters.repeated.increment(1);
            if earlier.code != Code::EMPTY {
                self.answer(reply, earlier.code);
            }
            return Ok(());
        }
        self.check_capacity()?;
        let publisher = before.next(from);
        if let Some(index) = caller.client {
            self.clients[index].publisher = publisher;
        }
        let remember = move |server: &mut Self, code| {
            if let Some(digest) = digest {
                server.publications.insert(digest, Outcome { code, publisher }, server.now());
            }
        };
        let Some(payload) = self.payload_of(caller, request, reply, topic)? else {
            remember(self, Code::CONTINUE);
            self.answer(reply, Code::CONTINUE);
            return Ok(());
        };
        let is_removal = request.method == Code::DELETE;
        let is_confirmable = reply.header.is_none_or(|header| header.kind == Kind::Confirmable);
        let qos = if is_confirmable { Qos::AtLeastOnce } else { Qos::AtMostOnce };
        let format = payload.format.map_or(Format::Unknown, |number| Format::Number(number).on_topic(topic));
        let message =
            Message::new(topic.into(), payload.body, format.properties(), qos, is_removal || request.query.retain);
        self.sender.counters.published.increment(1);
        let published = self.host.publish(&caller.credential, message, request.query.event, reply.peer.address);
        let reply = *reply;
        let is_anonymous = caller.client.is_none();
        remember(self, Code::EMPTY);
        self.later(published, move |server, published| match published {
            Ok(()) => {
                let code = if is_removal { Code::DELETED } else { Code::CHANGED };
                remember(server, code);
                server.answer(&reply, code);
            }
            // The broker has counted and logged it.
            Err(refusal) if refusal.kind == RefusalKind::Offline => {
                remember(server, refusal.kind.status());
                server.explain(&reply, &refusal);
            }
            Err(refusal) => {
                let refusal = Caller::explain_to(is_anonymous, refusal);
                remember(server, refusal.kind.status());
                server.refuse(&reply, &refusal);
            }
        });
        Ok(())
    }

    /// The whole payload of a message. `None` if more blocks must follow.
    fn payload_of(
        &mut self,
        caller: &Caller,
        request: &Request<'_>,
        reply: &Reply,
        topic: &str,
    ) -> Result<Option<Payload>, Refusal> {
        check_length(topic)?;
        if !is_valid_topic(topic) {
            return Err(RefusalKind::BadRequest.because(format!("{:?} is empty or has a wildcard", shown(topic))));
        }
        check_size(request, reply.block1, self.settings.payload_bytes, "; see mqtt.packet_bytes")?;
        if reply.block1.is_none_or(|block| block.number == 0) {
            self.check_request_rate(caller)?;
        }
        let Some(block) = reply.block1.filter(|_| request.method != Code::DELETE) else {
            return Ok(Some(if request.method == Code::DELETE { Payload::default() } else { request.whole_payload() }));
        };
        self.host.may_publish(&caller.credential, topic).map_err(|refusal| caller.explain(refusal))?;
        // An upload with a token survives a change of the address.
        let login = caller.client.and_then(|index| self.clients[index].login.as_ref()).map(|login| login.key);
        let endpoint = (login.is_none() || reply.peer.transport != Transport::Udp).then_some(reply.peer);
        let target = self.sender.addresses.digest((login, endpoint, topic, &request.query, request.tag));
        self.uploads.add(UploadBlock { target, block, request, reply }, &self.sender)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_datagram_of_a_program_that_runs_once_is_a_new_message() {
        let first = Publisher::default().next(1);
        let moved = (0..100).fold(first, |publisher, _| publisher.next(2));
        assert!(moved.repeats(first, 2, false), "the address has changed once");
        let called_again = moved.next(3);
        assert!(!called_again.repeats(first, 4, false));
        assert!(called_again.repeats(first, 1, false) && called_again.repeats(first, 4, true));
        let fast = (0..REPEATS_WITHIN).fold(first, |publisher, _| publisher.next(1));
        assert!(!fast.repeats(first, 1, true));
    }
}
