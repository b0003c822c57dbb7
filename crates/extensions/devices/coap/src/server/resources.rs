//! Finds the resource of a request, and serves GET.

use std::sync::Arc;

use bytes::Bytes;
use tickwire_broker::{Filter, Message, Route};

use super::{
    PENDING_MAX, Server,
    content::{Content, Written},
    format::Format,
    login::Caller,
    request::{Request, Resource, filter_of, shown},
    respond::Reply,
};
use crate::{
    Peer, Refusal, RefusalKind,
    packet::{Code, Kind, Packet, option},
};

/// The longest datagram of a client. A token for a login fits, and larger payloads need blocks.
const DATAGRAM_BYTES_MAX: usize = 16 * 1024;

impl Server {
    pub(super) fn serve(&mut self, peer: Peer, packet: &Packet<'_>, bytes: &[u8]) {
        self.sender.counters.requests.increment(1);
        let mut reply = Reply {
            peer,
            header: packet.header,
            token: packet.token,
            request_len: bytes.len(),
            block1: None,
            block2: None,
            accept: None,
            etags: Default::default(),
            unwanted: 0,
            remembered_as: None,
            client: None,
            is_verified: false,
        };
        let Err(refusal) = Request::read(packet, bytes, &mut reply).and_then(|it| self.dispatch(&it, &mut reply))
        else {
            return;
        };
        if packet.options.into_iter().any(|(number, _)| matches!(number, option::PROXY_URI | option::PROXY_SCHEME)) {
            let refusal = RefusalKind::BadOption.because("the server is not a proxy");
            self.host.refused(peer.address, &refusal);
            return self.explain_as(&reply, Code::PROXYING_NOT_SUPPORTED, &refusal);
        }
        // RFC 7252, section 5.4.1.
        if refusal.kind == RefusalKind::BadOption && reply.header.is_some_and(|it| it.kind == Kind::NonConfirmable) {
            return self.host.refused(peer.address, &refusal);
        }
        self.refuse(&reply, &refusal);
    }

    fn dispatch(&mut self, request: &Request<'_>, reply: &mut Reply) -> Result<(), Refusal> {
        if reply.header.is_some() && request.bytes.len() > DATAGRAM_BYTES_MAX {
            return Err(RefusalKind::TooLarge.because("a datagram has at most 16 KiB; send the payload in blocks"));
        }
        if let Some(echo) = request.echo {
            self.check_echo(reply.peer, echo);
        }
        let resource = request.resource();
        if let Some(name) = request.query.unknown.filter(|_| resource != Resource::Links) {
            let known = "t, retain and event, and for a login id and expiry";
            return Err(
                RefusalKind::BadRequest.because(format!("{:?} is not a parameter; there are {known}", shown(name)))
            );
        }
        let is_publication = matches!(resource, Resource::Topic(_)) && request.method != Code::GET;
        if !is_publication && self.repeat_response(request, reply) {
            return Ok(());
        }
        match (resource, request.method) {
            (Resource::Topic(topic), Code::GET | Code::POST | Code::PUT | Code::DELETE) => {
                self.serve_topic(request, reply, topic)
            }
            (Resource::Login, Code::POST | Code::PUT) => self.login(request, reply),
            (Resource::Login, Code::GET) => self.check_login(request, reply),
            (Resource::Login, Code::DELETE) => self.logout(request, reply),
            (Resource::Links, Code::GET) => self.list_resources(reply),
            (Resource::Topics, Code::GET) => self.list_topics(request, reply),
            (Resource::Links | Resource::Topics, _) => Err(RefusalKind::Method.because("use GET, or name a topic")),
            (Resource::Unknown, _) => {
                let path = shown(request.path());
                Err(RefusalKind::NotFound.because(format!("{path:?} is not /login or /ps/TOPIC")))
            }
            _ => Err(RefusalKind::Method.because("use GET, POST, PUT or DELETE")),
        }
    }

    fn serve_topic(&mut self, request: &Request<'_>, reply: &mut Reply, topic: &str) -> Result<(), Refusal> {
        if self.is_draining && request.method == Code::GET {
            self.check_capacity()?;
        }
        let caller = self.authenticate(request, reply)?;
        let is_registration = request.method == Code::GET && request.observe == Some(0);
        let served = match request.method {
            Code::GET => self.get(&caller, request, reply, topic),
            _ => self.publish(&caller, request, reply, topic),
        };
        // A registration takes the session by itself, and decides which observations are resumed.
        if let Some(client) = caller.unheld.filter(|_| !is_registration || served.is_err()) {
            self.attach_and_resume(client);
        }
        served
    }

    /// Checks that the node takes new work.
    pub(super) fn check_capacity(&self) -> Result<(), Refusal> {
        match self.pending.len() {
            _ if self.is_draining => Err(RefusalKind::Busy.because("the node stops; try again")),
            PENDING_MAX.. => Err(RefusalKind::Busy.because("too many requests wait for other nodes or the store")),
            _ => Ok(()),
        }
    }

    fn request_digest(&self, request: &Request<'_>, reply: &Reply) -> u64 {
        self.sender.addresses.digest((reply.peer, request.bytes))
    }

    /// Sends the remembered response to a retransmitted request. Returns whether it is one.
    fn repeat_response(&mut self, request: &Request<'_>, reply: &Reply) -> bool {
        let digest = self.request_digest(request, reply);
        let Some(response) = self.responses.get(digest, self.now()).filter(|_| reply.header.is_some()) else {
            return false;
        };
        self.sender.counters.repeated.increment(1);
        if !response.is_empty() {
            self.sender.buffer.clear();
            self.sender.buffer.extend_from_slice(response);
            self.sender.send(reply.peer);
        }
        true
    }

    /// Remembers the response to a datagram for its retransmissions. They are ignored until the response exists.
    pub(super) fn remember_response(&mut self, request: &Request<'_>, reply: &mut Reply) {
        if reply.header.is_some() {
            let digest = self.request_digest(request, reply);
            self.responses.insert(digest, Bytes::new(), self.now());
            reply.remembered_as = Some(digest);
        }
    }

    fn get(&mut self, caller: &Caller, request: &Request<'_>, reply: &mut Reply, topic: &str) -> Result<(), Refusal> {
        let filter = filter_of(topic)?;
        let route = self.host.route(&caller.credential, &filter).map_err(|refusal| caller.explain(refusal))?;
        let is_further_block = reply.block2.is_some_and(|block| block.number > 0);
        if is_further_block {
            if self.continue_delivery(caller, request, reply, &filter)? {
                return Ok(());
            }
            if let Some(content) = self.downloads.take(self.download_digest(reply.peer, &filter)) {
                return self.send_download(reply, &filter, content);
            }
            if filter.has_wildcard() {
                return Err(RefusalKind::Incomplete.because("the notification is no longer there"));
            }
        }
        self.check_capacity()?;
        self.check_request_rate(caller)?;
        match request.observe.filter(|_| !is_further_block) {
            Some(0) => self.observe(caller, request, reply, filter, route),
            Some(1) => self.cancel(caller, reply, filter, route),
            _ if filter.has_wildcard() || filter.group().is_some() => {
                Err(RefusalKind::BadRequest.because("a filter can only be observed"))
            }
            _ => self.read(caller, reply, filter, route),
        }
    }

    /// Answers with the retained message, the newest quote, or the last message of a room.
    fn read(&mut self, caller: &Caller, reply: &Reply, filter: Filter, route: Route) -> Result<(), Refusal> {
        if route != Route::Gateway {
            let content = self.retained(&filter).as_deref().map(Content::of);
            return self.send_value(reply, &filter, content);
        }
        let reply = *reply;
        self.later(self.host.newest(&caller.credential, &filter), move |server, newest| {
            let topic = filter.levels();
            let content_of = |body: Bytes| {
                let is_json = topic.starts_with("ticker/") || (topic.starts_with('$') && body.starts_with(b"{"));
                Content::new(body, Format::json_if(is_json))
            };
            let sent = newest.and_then(|body| server.send_value(&reply, &filter, body.map(content_of)));
            sent.unwrap_or_else(|refusal| server.refuse(&reply, &refusal));
        });
        Ok(())
    }

    fn send_value(&mut self, reply: &Reply, filter: &Filter, content: Option<Content>) -> Result<(), Refusal> {
        let Some(content) = content else {
            // A topic without a value is a normal result, so it is not logged as a refusal.
            self.explain(reply, &RefusalKind::NotFound.because("the topic has no value"));
            return Ok(());
        };
        self.send_download(reply, filter, content)
    }

    /// The retained message of a topic that the client may read.
    pub(super) fn retained(&self, filter: &Filter) -> Option<Arc<Message>> {
        self.broker
            .retained_on(filter.as_str())
            .filter(|message| !filter.has_wildcard() && !message.is_expired(self.now()))
    }

    /// Sends a content or one of its blocks. The topic may change before the client has all blocks, so the content is
    /// kept.
    fn send_download(&mut self, reply: &Reply, filter: &Filter, mut content: Content) -> Result<(), Refusal> {
        let written = self.send_content(reply, &mut content, None);
        if written == Ok(Written::Part) || reply.block2.is_some_and(|block| block.number > 0) {
            self.keep_download(reply.peer, filter, content);
        }
        written.map(drop)
    }

    pub(super) fn keep_download(&mut self, peer: Peer, filter: &Filter, content: Content) {
        let bytes = content.body.len();
        self.downloads.insert(self.download_digest(peer, filter), content, bytes, self.now());
    }

    pub(super) fn has_download(&self, peer: Peer, filter: &Filter) -> bool {
        self.downloads.get(self.download_digest(peer, filter)).is_some()
    }

    fn download_digest(&self, peer: Peer, filter: &Filter) -> u64 {
        self.sender.addresses.digest((peer, filter))
    }
}
