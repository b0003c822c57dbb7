//! A device that speaks CoAP over UDP. It repeats its requests, drops repeated message ids and older Observe numbers, rejects unknown tokens and
//! fetches blocks.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use tickwire_coap::packet::{Block, Code, Header, Kind, Packet, Token, option};
use tokio::sync::oneshot;

use super::{
    gateway::{ACK_TIMEOUT_MS, Gateway},
    messages::{Request, Response, empty, number_in, payload_of},
    paths::Paths,
};

pub(super) const UNAUTHORIZED: Code = Code::new(4, 1);

/// How often a request is sent. It is more than usual, so that bad luck with a few datagrams fails no run.
const TRANSMISSIONS: u32 = 14;

const BLOCK_BYTES: usize = 1_024;

pub(super) struct Client {
    pub(super) name: &'static str,
    paths: Arc<Paths>,
    state: Mutex<ClientState>,
}

pub(super) struct ClientState {
    address: SocketAddr,
    /// The node that gets its requests.
    pub(super) node: usize,
    /// The parameter with its session token.
    pub(super) login: Option<String>,
    /// Whether it takes 4.01 for a fault of the node.
    pub(super) is_logged_in: bool,
    /// It ignores notifications and pings.
    pub(super) is_deaf: bool,
    /// The token of each observed filter.
    pub(super) observations: BTreeMap<String, Token>,
    /// The topics and numbers of its whole notifications.
    pub(super) received: Vec<(String, u64)>,
    /// The topics and numbers of its messages that were answered with 2.04.
    pub(super) confirmed: Vec<(String, u64)>,
    /// The messages of which it has got a block when it asked for one of another message.
    pub(super) mixed_up: BTreeSet<u64>,
    /// The codes with which nodes have ended its observations.
    pub(super) ends: Vec<Code>,
    /// Its requests for further blocks.
    pub(super) block_requests: Vec<Vec<u8>>,
    /// The ids of the notifications and pings that it has answered.
    pub(super) message_ids: Vec<u16>,
    /// The newest Observe number of each token.
    orders: BTreeMap<Vec<u8>, i64>,
    last_id: u16,
    /// The requests without a response, by their message ids.
    exchanges: BTreeMap<u16, (Token, oneshot::Sender<Response>)>,
    /// Its answers, by the number of the gateway, its own address and the message id.
    answers: BTreeMap<(u64, SocketAddr, u16), Kind>,
    /// It reads further blocks of a message, and ignores notifications in that time.
    pub(super) is_fetching: bool,
}

impl ClientState {
    fn next_id(&mut self) -> u16 {
        self.last_id += 1;
        self.last_id
    }

    fn new_token(&mut self) -> Token {
        Token::new(&u32::from(self.next_id()).to_be_bytes()).unwrap()
    }

    pub(super) fn numbers(&self) -> Vec<u64> {
        self.received.iter().map(|(_, number)| *number).collect()
    }

    /// Takes the Observe number of a message if it is newer. As in Zephyr, the time does not count, and the first one is compared with -1.
    fn take_order(&mut self, packet: &Packet<'_>) -> bool {
        let Some(order) = packet.options.get(option::OBSERVE).and_then(option::number).map(i64::from) else {
            return true;
        };
        let last = self.orders.entry(packet.token.as_bytes().to_vec()).or_insert(-1);
        let is_newer = (1..1 << 23).contains(&(order - *last).rem_euclid(1 << 24));
        if is_newer {
            *last = order;
        }
        is_newer
    }

    fn end_exchange(&mut self, message_id: u16, response: &Packet<'_>) {
        if let Some((_, exchange)) = self.exchanges.remove(&message_id) {
            self.take_order(response);
            // The request may have been given up.
            let _ = exchange.send(Response::of(response));
        }
    }

    /// The message id of the request that waits for this separate response.
    fn request_of(&self, response: &Packet<'_>) -> Option<u16> {
        let mut waiting = self.exchanges.iter().filter(|(_, (_, exchange))| !exchange.is_closed());
        let (message_id, _) = waiting.find(|(_, (token, _))| *token == response.token)?;
        self.observations.values().all(|token| *token != response.token).then_some(*message_id)
    }

    fn take(&mut self, topic: String, payload: &[u8]) {
        let number = number_in(payload).unwrap();
        assert!(payload == payload_of(number, len_of(number, &topic)), "message {number} is not whole");
        self.received.push((topic, number));
    }
}

/// The messages on topics that end with `large` have three or two blocks in turn.
fn len_of(number: u64, topic: &str) -> usize {
    match topic.ends_with("large") {
        true if number % 2 == 1 => 2 * BLOCK_BYTES + 320,
        true => BLOCK_BYTES + 16,
        false => 16,
    }
}

impl Client {
    pub(super) fn new(paths: &Arc<Paths>, name: &'static str, node: usize) -> Arc<Self> {
        let address = paths.new_address();
        let state = ClientState {
            address,
            node,
            login: None,
            is_logged_in: false,
            is_deaf: false,
            observations: BTreeMap::new(),
            received: Vec::new(),
            confirmed: Vec::new(),
            mixed_up: BTreeSet::new(),
            ends: Vec::new(),
            block_requests: Vec::new(),
            message_ids: Vec::new(),
            orders: BTreeMap::new(),
            last_id: 0,
            exchanges: BTreeMap::new(),
            answers: BTreeMap::new(),
            is_fetching: false,
        };
        let client = Arc::new(Self { name, paths: Arc::clone(paths), state: Mutex::new(state) });
        paths.state().clients.insert(address, Arc::downgrade(&client));
        client
    }

    pub(super) fn state(&self) -> MutexGuard<'_, ClientState> {
        self.state.lock()
    }

    /// Its NAT gives it another address. Datagrams to the one before are lost.
    pub(super) fn change_address(self: &Arc<Self>) {
        let address = self.paths.new_address();
        self.paths.run.tell(format_args!("{} has the address {address}", self.name));
        self.paths.state().clients.insert(address, Arc::downgrade(self));
        self.state().address = address;
    }

    /// Sends its next requests to a node.
    pub(super) fn at(&self, node: usize) -> &Self {
        self.state().node = node;
        self
    }

    /// A confirmable request with a new message id and the session token.
    pub(super) fn datagram(&self, mut request: Request) -> Vec<u8> {
        let mut state = self.state();
        request.options.extend(state.login.clone().map(|login| (option::URI_QUERY, login.into_bytes())));
        if request.token == Token::default() {
            request.token = state.new_token();
        }
        request.write(Some(Header { kind: Kind::Confirmable, message_id: state.next_id() }))
    }

    pub(super) fn send(&self, node: usize, datagram: &[u8]) {
        self.paths.send_to_node(node, self.state().address, datagram);
    }

    /// Repeats a datagram until it has a response. Without a `node`, each repeat goes to the node of that moment.
    pub(super) async fn exchange(&self, node: Option<usize>, datagram: &[u8]) -> Option<Response> {
        let (sender, mut response) = oneshot::channel();
        let request = Packet::read_datagram(datagram).unwrap();
        self.state().exchanges.insert(request.header.unwrap().message_id, (request.token, sender));
        for transmission in 0..TRANSMISSIONS {
            let node = node.unwrap_or_else(|| self.state().node);
            self.send(node, datagram);
            let timeout = Duration::from_millis(ACK_TIMEOUT_MS << transmission.min(2));
            if let Ok(response) = tokio::time::timeout(timeout, &mut response).await {
                return response.ok();
            }
        }
        None
    }

    pub(super) async fn ask(&self, request: Request) -> Option<Code> {
        Some(self.exchange(None, &self.datagram(request)).await?.code)
    }

    /// A request that only shows that the client is there. The answer to a valid token is 4.04.
    pub(super) async fn probe(&self) -> Option<Code> {
        self.ask(Request::on_topic(Code::GET, "nothing")).await
    }

    pub(super) async fn log_in(&self) {
        self.state().is_logged_in = false;
        let request = Request::new(Code::POST, "login").with(option::URI_QUERY, "id=sim").with_payload(self.name);
        let response = self.exchange(None, &self.datagram(request)).await.unwrap();
        assert_eq!(response.code, Code::CREATED, "{} logs in", self.name);
        let mut state = self.state();
        state.login = Some(format!("t={}", String::from_utf8(response.payload).unwrap()));
        state.is_logged_in = true;
    }

    pub(super) async fn log_out(&self) {
        self.state().is_logged_in = false;
        assert_eq!(self.ask(Request::new(Code::DELETE, "login")).await, Some(Code::DELETED), "{} logs out", self.name);
    }

    /// Begins or renews an observation. Returns whether the node has accepted it.
    pub(super) async fn try_to_observe(&self, filter: &str) -> bool {
        self.register(filter).await.is_some_and(|response| response.code == Code::CONTENT)
    }

    pub(super) async fn register(&self, filter: &str) -> Option<Response> {
        let new_token = self.state().new_token();
        let token = *self.state().observations.entry(filter.to_owned()).or_insert(new_token);
        let request = Request { token, ..Request::on_topic(Code::GET, filter).with_number(option::OBSERVE, 0) };
        self.exchange(None, &self.datagram(request)).await
    }

    pub(super) async fn observe(&self, filter: &str) {
        assert!(self.try_to_observe(filter).await, "{} cannot observe {filter}", self.name);
    }

    /// Publishes a new message, in blocks if it is large. Returns its number if it is confirmed.
    pub(super) async fn try_to_publish(&self, topic: &str) -> Option<u64> {
        let number = self.paths.new_message_number();
        let payload = payload_of(number, len_of(number, topic));
        for (position, part) in (0..).zip(payload.chunks(BLOCK_BYTES)) {
            let mut block = Block { number: position, has_more: false, exponent: Block::EXPONENT_MAX };
            block.has_more = block.offset() + part.len() < payload.len();
            let mut request = Request::on_topic(Code::POST, topic).with_payload(part);
            if payload.len() > BLOCK_BYTES {
                request = request.with_number(option::BLOCK1, block.bits());
                request = request.with(option::REQUEST_TAG, number.to_be_bytes());
            }
            if self.ask(request).await? != if block.has_more { Code::CONTINUE } else { Code::CHANGED } {
                return None;
            }
        }
        self.state().confirmed.push((topic.to_owned(), number));
        Some(number)
    }

    pub(super) async fn publish(&self, topic: &str) -> u64 {
        self.try_to_publish(topic).await.unwrap_or_else(|| panic!("{} cannot publish on {topic}", self.name))
    }

    pub(super) fn receive(self: &Arc<Self>, gateway: &Gateway, to: SocketAddr, datagram: &[u8]) {
        let packet = Packet::read_datagram(datagram).unwrap();
        let Header { kind, message_id } = packet.header.unwrap();
        let mut state = self.state();
        assert!(packet.code != UNAUTHORIZED || !state.is_logged_in, "n{} refuses a valid token", gateway.index);
        if to != state.address {
            return;
        }
        if kind == Kind::Acknowledgement {
            if packet.code != Code::EMPTY {
                state.end_exchange(message_id, &packet);
            }
            return;
        }
        let key = (gateway.number(), to, message_id);
        let is_notification = packet.options.get(option::OBSERVE).is_some();
        let answer = match (state.answers.get(&key).copied(), state.request_of(&packet)) {
            (Some(earlier), _) => earlier,
            (None, Some(request)) => {
                state.end_exchange(request, &packet);
                Kind::Acknowledgement
            }
            // It has the memory for one message in blocks. The node repeats the next one.
            (None, None) if state.is_deaf || state.is_fetching && is_notification => return,
            (None, None) => self.notified(&mut state, gateway.index, &packet),
        };
        state.answers.insert(key, answer);
        state.message_ids.push(message_id);
        if kind == Kind::Confirmable {
            self.paths.send_to_node(gateway.index, to, &empty(Header { kind: answer, message_id }));
        }
    }

    /// Takes a new notification or ping, and returns the kind of its answer.
    fn notified(self: &Arc<Self>, state: &mut ClientState, node: usize, packet: &Packet<'_>) -> Kind {
        let observation = state.observations.iter().find(|(_, token)| **token == packet.token);
        let Some(filter) = observation.map(|(filter, _)| filter.clone()) else { return Kind::Reset };
        if !state.take_order(packet) {
            return Kind::Acknowledgement;
        }
        let mut first = Response::of(packet);
        if first.topic.is_empty() {
            first.topic.clone_from(&filter);
        }
        if first.code != Code::CONTENT {
            state.observations.remove(&filter);
            state.ends.push(first.code);
            // It also answers a registration whose own response was lost.
            if let Some(request) = state.request_of(packet) {
                state.end_exchange(request, packet);
            }
        } else if !first.has_more() {
            state.take(first.topic, &first.payload);
        } else {
            state.is_fetching = true;
            tokio::spawn(self.paths.guarded(Arc::clone(self).fetch(node, filter, first)));
        }
        Kind::Acknowledgement
    }

    async fn fetch(self: Arc<Self>, node: usize, filter: String, first: Response) {
        let mut body = first.payload.clone();
        let mut last = Some(first.clone());
        let is_same = |response: &Response| response.code == Code::CONTENT && response.etag == first.etag;
        while let Some(block) = last.as_ref().filter(|it| is_same(it) && it.has_more()).and_then(|it| it.block) {
            let next = Block { number: (body.len() / block.size()).try_into().unwrap(), has_more: false, ..block };
            let request = self.datagram(Request::on_topic(Code::GET, &filter).with_number(option::BLOCK2, next.bits()));
            self.state().block_requests.push(request.clone());
            last = self.exchange(Some(node), &request).await;
            body.extend(last.iter().flat_map(|response| &response.payload));
        }
        let mut state = self.state();
        state.is_fetching = false;
        if last.as_ref().is_some_and(is_same) {
            state.take(first.topic.clone(), &body);
        } else {
            state.mixed_up.extend(last.and_then(|response| number_in(&response.payload)));
        }
    }
}
