//! Writes responses, whole or in blocks, within the size that their address may get.

use std::{collections::BTreeSet, ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use hashbrown::HashMap;
use ring::hmac;

use super::{
    Output, Server,
    addresses::{Addresses, Trust},
    clients::ClientRef,
    content::{Content, Etag, SizeLimits, Written},
    links::Link,
    millis,
    used_ids::UsedIds,
};
use crate::{
    AMPLIFICATION_MAX, Host, Peer, Refusal, RefusalKind, Transport,
    metrics::Counters,
    packet::{Block, Code, Header, Kind, Outgoing, Token, option},
};

/// The credit that must remain after any message to an observer, so that it can still get a ping and four
/// retransmissions.
pub(super) const PING_RESERVE: usize = 5 * 4;

/// An Echo value is valid in its own period and in the next one.
const ECHO_PERIOD_MS: u64 = 60_000;

/// Further ETags of a request are ignored, so their client gets the content.
const ETAGS_MAX: usize = 8;

/// Everything that the response to a request needs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reply {
    pub(super) peer: Peer,
    pub(super) header: Option<Header>,
    pub(super) token: Token,
    pub(super) request_len: usize,
    pub(super) block1: Option<Block>,
    pub(super) block2: Option<Block>,
    pub(super) accept: Option<u32>,
    /// The versions of the content that the client has.
    pub(super) etags: [Option<Etag>; ETAGS_MAX],
    /// The value of the option No-Response.
    pub(super) unwanted: u32,
    /// The digest under which the response is kept for retransmissions.
    pub(super) remembered_as: Option<u64>,
    /// The client of the request, if it may get notifications. Its unused credit is kept then.
    pub(super) client: Option<ClientRef>,
    /// Whether the address may get a response of any size.
    pub(super) is_verified: bool,
}

/// The messages to send, and the state that sending needs.
pub(super) struct Sender {
    /// The time of the broker in milliseconds, when this turn began.
    pub(super) now: u64,
    /// The same in microseconds since the Unix epoch.
    pub(super) unix_us: i64,
    pub(super) ack_timeout: u64,
    pub(super) host: Arc<dyn Host>,
    pub(super) addresses: Addresses,
    pub(super) links: HashMap<Peer, Link>,
    /// The index of the client that waits for the acknowledgement of a message id.
    pub(super) awaited: HashMap<(Peer, u16), usize>,
    /// By the index of the client.
    pub(super) used_ids: HashMap<usize, UsedIds>,
    /// The clients whose login records lack something that their next holder would need.
    pub(super) unsaved: BTreeSet<usize>,
    pub(super) counters: Counters,
    /// Spreads retransmissions.
    pub(super) random: fastrand::Rng,
    /// The message that is being written.
    pub(super) buffer: Vec<u8>,
    output_bytes: Vec<u8>,
    /// The messages in `output_bytes`. `None` closes the connection.
    outputs: Vec<(Peer, Option<Range<usize>>)>,
}

pub(super) fn unverified() -> Refusal {
    RefusalKind::Unverified.because("repeat the request with this Echo option")
}

/// Shortens a text to this many bytes, at the end of a word. The log has the whole text.
fn shortened(text: String, bytes: usize) -> String {
    const DOTS: &str = "...";
    if text.len() <= bytes {
        return text;
    }
    let fitting = &text[..text.floor_char_boundary(bytes.saturating_sub(DOTS.len()))];
    fitting.rfind(' ').map_or_else(String::new, |space| format!("{}{DOTS}", &fitting[..=space]))
}

impl Sender {
    pub(super) fn new(host: Arc<dyn Host>, ack_timeout: Duration) -> Self {
        let addresses = Addresses::new(Arc::clone(&host));
        Self {
            now: 0,
            unix_us: 0,
            ack_timeout: millis(ack_timeout),
            random: fastrand::Rng::with_seed(addresses.random().into()),
            host,
            addresses,
            links: HashMap::new(),
            awaited: HashMap::new(),
            used_ids: HashMap::new(),
            unsaved: BTreeSet::new(),
            counters: Counters::new(),
            buffer: Vec::new(),
            output_bytes: Vec::new(),
            outputs: Vec::new(),
        }
    }

    /// Sends the message in the buffer.
    pub(super) fn send(&mut self, peer: Peer) {
        if peer.transport.is_reliable() {
            let Some(link) = self.links.get_mut(&peer) else { return };
            link.unwritten += self.buffer.len();
        }
        let start = self.output_bytes.len();
        self.output_bytes.extend_from_slice(&self.buffer);
        self.outputs.push((peer, Some(start..self.output_bytes.len())));
    }

    pub(super) fn send_empty(&mut self, peer: Peer, header: Header) {
        Outgoing::new(Some(header), Code::EMPTY, Token::default()).write(&[], &mut self.buffer);
        self.send(peer);
    }

    pub(super) fn close(&mut self, peer: Peer) {
        self.outputs.push((peer, None));
    }

    pub(super) fn take_output(&mut self, mut each: impl FnMut(Output<'_>)) {
        const KEPT_BYTES: usize = 256 * 1024;
        for (peer, range) in self.outputs.drain(..) {
            each(range.map_or(Output::Close(peer), |range| Output::Send(peer, &self.output_bytes[range])));
        }
        self.output_bytes.clear();
        self.output_bytes.shrink_to(KEPT_BYTES);
    }

    /// The limits of a message to an endpoint that may get anything.
    pub(super) fn size_limits(&self, peer: Peer, block: Option<Block>) -> SizeLimits {
        match self.links.get(&peer).filter(|_| peer.transport.is_reliable()) {
            Some(link) => SizeLimits { block, payload: link.frame_max, message: link.frame_max },
            // More would need fragments on usual paths (RFC 7252, section 4.6). Only a long topic makes a message
            // longer.
            None => SizeLimits { block, payload: 1_024, message: 1_152 },
        }
    }
}

impl Server {
    /// Answers with a code alone.
    pub(super) fn answer(&mut self, reply: &Reply, code: Code) {
        self.answer_with(reply, code, &[]);
    }

    /// Answers with a short payload, for which the caller has [checked the room](Self::check_room_for).
    pub(super) fn answer_with(&mut self, reply: &Reply, code: Code, payload: &[u8]) {
        if let Some(head) = self.begin_response(reply, code) {
            head.write(payload, &mut self.sender.buffer);
            self.finish_response(reply);
        }
    }

    /// Checks that an address may get a response of so many bytes and its token.
    pub(super) fn check_room_for(&mut self, reply: &Reply, bytes: usize) -> Result<(), Refusal> {
        if self.size_limits_of(reply, 0).message < bytes + reply.token.as_bytes().len() {
            Err(unverified())
        } else {
            Ok(())
        }
    }

    /// Counts and logs a refusal, and tells the client.
    pub(super) fn refuse(&mut self, reply: &Reply, refusal: &Refusal) {
        self.host.refused(reply.peer.address, refusal);
        self.explain(reply, refusal);
    }

    /// Answers with the code of a refusal, and with as much of its text as the address may get.
    pub(super) fn explain(&mut self, reply: &Reply, refusal: &Refusal) {
        self.explain_as(reply, refusal.kind.status(), refusal);
    }

    /// The same with another status.
    pub(super) fn explain_as(&mut self, reply: &Reply, status: Code, refusal: &Refusal) {
        let echo = (refusal.kind == RefusalKind::Unverified).then(|| self.echo_value(reply.peer, self.now()));
        let Some(head) = self.begin_response(reply, status) else { return };
        let mut head: Outgoing<'_> = head;
        if let Some(echo) = &echo {
            head.bytes(option::ECHO, echo);
        }
        let limits = self.size_limits_of(reply, 0).message;
        head.write(&[], &mut self.sender.buffer);
        let Some(left) = limits.checked_sub(self.sender.buffer.len()) else { return };
        let text = shortened(refusal.to_string(), left.saturating_sub(1));
        head.write(text.as_bytes(), &mut self.sender.buffer);
        self.finish_response(reply);
    }

    /// Answers with a content, or with a block of it. `observe` is the number of a new observation.
    ///
    /// # Errors
    /// If nothing was sent.
    pub(super) fn send_content(
        &mut self,
        reply: &Reply,
        content: &mut Content,
        observe: Option<u32>,
    ) -> Result<Written, Refusal> {
        content.format.check(reply.accept)?;
        if reply.block2.is_some_and(|block| block.number > 0 && block.offset() >= content.body.len()) {
            return Err(RefusalKind::BadOption.because("the content has no such block"));
        }
        let is_first = reply.block2.is_none_or(|block| block.number == 0);
        let etag = (!content.body.is_empty()).then(|| content.etag());
        let valid = etag.filter(|_| is_first && reply.etags.contains(&etag));
        let code = if valid.is_some() { Code::VALID } else { Code::CONTENT };
        let Some(head) = self.begin_response(reply, code) else { return Ok(Written::End) };
        let mut head: Outgoing<'_> = head;
        match observe {
            Some(number) => head.number(option::OBSERVE, number),
            // A cache must not answer with an old quote.
            None => head.number(option::MAX_AGE, 0),
        };
        if let Some(etag) = &valid {
            head.bytes(option::ETAG, etag).write(&[], &mut self.sender.buffer);
            self.finish_response(reply);
            return Ok(Written::End);
        }
        let limits = self.size_limits_of(reply, if observe.is_some() { PING_RESERVE } else { 0 });
        let mut written = content.write(&head, limits, &mut self.sender.buffer);
        let is_limited = limits.message < self.sender.size_limits(reply.peer, None).message;
        if written == Some(Written::Part) && is_limited && is_first {
            let echo = self.echo_value(reply.peer, self.now());
            let mut offer: Outgoing<'_> = head.clone();
            offer.bytes(option::ECHO, &echo);
            written = content.write(&offer, limits, &mut self.sender.buffer);
            written = written.or_else(|| content.write(&head, limits, &mut self.sender.buffer));
        }
        let written = written.ok_or_else(unverified)?;
        self.finish_response(reply);
        Ok(written)
    }

    /// Acknowledges a confirmable request without a response.
    pub(super) fn acknowledge(&mut self, reply: &Reply) {
        if let Some(Header { kind: Kind::Confirmable, message_id }) = reply.header {
            let header = Header { kind: Kind::Acknowledgement, message_id };
            Outgoing::new(Some(header), Code::EMPTY, Token::default()).write(&[], &mut self.sender.buffer);
            self.finish_response(reply);
        }
    }

    /// The head of a response. `None` if the client does not want it (RFC 7967): it gets only the acknowledgement then.
    fn begin_response(&mut self, reply: &Reply, code: Code) -> Option<Outgoing<'static>> {
        let is_unwanted = reply.unwanted >> (code.class() - 1) & 1 == 1 && code != Code::CONTINUE;
        let header = match reply.header {
            Some(Header { kind: Kind::Confirmable, message_id }) => {
                Some(Header { kind: Kind::Acknowledgement, message_id })
            }
            _ if is_unwanted => {
                self.request_ended(reply, AMPLIFICATION_MAX * reply.request_len);
                return None;
            }
            Some(Header { message_id, .. }) => {
                Some(Header { kind: Kind::NonConfirmable, message_id: self.response_id(reply).unwrap_or(message_id) })
            }
            None => None,
        };
        if is_unwanted {
            self.acknowledge(reply);
            return None;
        }
        let mut head = Outgoing::new(header, code, reply.token);
        match code {
            Code::TOO_MANY_REQUESTS | Code::UNAVAILABLE => head.number(option::MAX_AGE, 1),
            Code::TOO_LARGE => head.number(option::SIZE1, self.settings.payload_bytes.try_into().unwrap_or(u32::MAX)),
            _ => &mut head,
        };
        if let Some(block) = reply.block1.filter(|_| code.class() == 2) {
            head.number(option::BLOCK1, block.bits());
        }
        Some(head)
    }

    /// The message id for a non-confirmable response. `None` if the endpoint gets no notifications, because echoing the
    /// request's id then cannot collide.
    fn response_id(&mut self, reply: &Reply) -> Option<u16> {
        match reply.client.and_then(|client| self.index_of(client)) {
            Some(index) => Some(self.sender.take_id(index, reply.peer, Trust::of(reply.peer))),
            None => Some(self.sender.addresses.known(reply.peer, self.sender.now)?.take_id()),
        }
    }

    /// Sends the response in the buffer.
    fn finish_response(&mut self, reply: &Reply) {
        let now = self.now();
        let allowed = AMPLIFICATION_MAX * reply.request_len;
        let len = self.sender.buffer.len();
        if len > allowed && self.size_limits_of(reply, 0).message < len {
            return;
        }
        self.sender.send(reply.peer);
        if let Some(digest) = reply.remembered_as {
            self.responses.insert(digest, Bytes::copy_from_slice(&self.sender.buffer), now);
        }
        self.request_ended(reply, allowed.saturating_sub(len));
    }

    /// Adds the bytes that a response has left unused to the credit of its address, for later notifications.
    fn request_ended(&mut self, reply: &Reply, credit: usize) {
        let Some(client) = reply.client else { return };
        if reply.peer.transport == Transport::Udp {
            let endpoint = self.sender.addresses.endpoint(reply.peer, Trust::of(reply.peer), self.sender.now);
            endpoint.credit = endpoint.credit.saturating_add(credit.try_into().unwrap_or(u16::MAX));
        }
        if let Some(index) = self.index_of(client) {
            self.repeat_soon(index, reply);
        }
    }

    fn size_limits_of(&mut self, reply: &Reply, reserve: usize) -> SizeLimits {
        let limits = self.sender.size_limits(reply.peer, reply.block2);
        if reply.is_verified || self.trust_of(reply.peer) == Trust::Verified {
            return limits;
        }
        SizeLimits {
            message: limits.message.min((AMPLIFICATION_MAX * reply.request_len).saturating_sub(reserve)),
            ..limits
        }
    }

    pub(super) fn trust_of(&mut self, peer: Peer) -> Trust {
        let known = self.sender.addresses.known(peer, self.sender.now);
        known.map_or(Trust::of(peer), |endpoint| endpoint.trust)
    }

    /// Only the address that gets this value can know it.
    fn echo_value(&self, peer: Peer, now: u64) -> [u8; 8] {
        let tag = hmac::sign(&self.echo_key, format!("{} {}", peer.address, now / ECHO_PERIOD_MS).as_bytes());
        *tag.as_ref().first_chunk().expect("a tag has 32 bytes")
    }

    /// Verifies an address that has returned its Echo value. Other values are ignored: they may be old, or of another
    /// node.
    pub(super) fn check_echo(&mut self, peer: Peer, echo: &[u8]) {
        let now = self.now();
        // Digests are compared, so that the time of the comparison says nothing about the value.
        let digest = |value: &[u8]| self.sender.addresses.digest(value);
        if [now, now.saturating_sub(ECHO_PERIOD_MS)]
            .iter()
            .any(|at| digest(&self.echo_value(peer, *at)) == digest(echo))
        {
            self.sender.addresses.endpoint(peer, Trust::Verified, now);
        }
    }
}
