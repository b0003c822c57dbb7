//! Random and damaged requests of clients that log in, over all transports. They get real tokens, and answer real notifications.

use std::{sync::Arc, time::Duration};

use tickwire_broker::Credential;
use tickwire_coap::{
    Peer, Transport,
    packet::{Code, Header, Kind, Packet, Token, option},
};

use super::{
    cluster::Cluster,
    host::GUEST,
    messages::{Request, empty},
    paths::{Paths, over_udp},
};
use crate::broker::{ledger::Run, world::NODES};

const STEPS: usize = 600;

const TOPICS: [&str; 12] = [
    "a",
    "a",
    "a/b",
    "a/#",
    "+/b",
    "#",
    "$share/g/a",
    "ticker/a",
    "room/a",
    "device/meter/commands/#",
    "device/meter/replies/1",
    "",
];

const PARAMETERS: [&str; 7] = ["retain=1", "retain=1", "retain=x", "event=e", "expiry=0", "t=x", "other"];

const NUMBER_OPTIONS: [u16; 7] = [
    option::BLOCK1,
    option::BLOCK2,
    option::BLOCK2,
    option::ACCEPT,
    option::SIZE1,
    option::NO_RESPONSE,
    option::OBSERVE,
];

struct Noise {
    run: Arc<Run>,
    paths: Arc<Paths>,
    /// Each with the node that gets most of its messages.
    endpoints: Vec<(usize, Peer)>,
    tokens: Vec<Vec<u8>>,
    echo: Vec<u8>,
    last_datagram: Vec<u8>,
    last_id: u16,
    /// How many notifications have arrived.
    notifications: usize,
}

pub(super) fn random_requests(seed: u64) -> u64 {
    Cluster::run(seed, async |cluster| {
        let mut noise = Noise {
            run: Arc::clone(&cluster.run),
            paths: Arc::clone(&cluster.paths),
            endpoints: Vec::new(),
            tokens: Vec::new(),
            echo: Vec::new(),
            last_datagram: Vec::new(),
            last_id: 0,
            notifications: 0,
        };
        for transport in [Transport::Udp, Transport::Udp, Transport::Dtls, Transport::Tcp] {
            noise.open(transport);
        }
        for _ in 0..STEPS {
            noise.step();
            cluster.run.pause(noise.one_of(&[0..1, 0..1, 0..3, 0..3, 0..20, 0..20, 0..400])).await;
            if cluster.run.chance(1) {
                cluster.run.skip(Duration::from_secs(cluster.run.number(0..70)));
            }
            noise.answer();
        }
        assert!(!noise.tokens.is_empty() && noise.notifications > 0, "the requests have had no effect");
        while !noise.endpoints.is_empty() {
            noise.close(0);
        }
        // Logins end after a day of silence, and their sessions a day after they were given up.
        for _ in 0..3 {
            cluster.wait(10_000).await;
            cluster.run.skip(Duration::from_secs(86_400));
        }
    })
}

impl Noise {
    fn one_of<T: Clone>(&self, choices: &[T]) -> T {
        choices[self.run.index(choices.len())].clone()
    }

    fn byte(&self) -> u8 {
        self.run.number(0..256).to_le_bytes()[0]
    }

    fn open(&mut self, transport: Transport) {
        let node = self.run.index(NODES);
        let mut peer = over_udp(self.paths.new_address());
        if transport != Transport::Udp {
            peer = Peer { transport, link: peer.address.port().into(), ..peer };
            let identity = transport.is_secure().then(|| Arc::new("meter".to_owned()) as Credential);
            self.paths.gateway(node).call(|server| server.link_opened(peer, identity));
        }
        self.endpoints.push((node, peer));
    }

    fn close(&mut self, position: usize) {
        let (node, peer) = self.endpoints.remove(position);
        if peer.transport != Transport::Udp {
            self.paths.gateway(node).call(|server| server.link_closed(peer));
        }
    }

    fn step(&mut self) {
        let position = self.run.index(self.endpoints.len());
        let (mut node, peer) = self.endpoints[position];
        if self.run.chance(3) {
            self.close(position);
            let transports = [Transport::Udp, Transport::Udp, Transport::Dtls, Transport::Tcp, Transport::Tls];
            return self.open(self.one_of(&transports));
        }
        if peer.transport == Transport::Udp && self.run.chance(10) {
            node = self.run.index(NODES);
        }
        self.last_id += 1;
        let kind = if self.run.chance(80) { Kind::Confirmable } else { Kind::NonConfirmable };
        let header = (!peer.transport.is_reliable()).then_some(Header { kind, message_id: self.last_id });
        let mut bytes = self.request(peer).write(header);
        if self.run.chance(8) {
            self.damage(&mut bytes);
        }
        if header.is_some() && !self.run.chance(10) {
            self.last_datagram = bytes.clone();
        }
        self.paths.arrive(node, peer, if header.is_some() { &self.last_datagram } else { &bytes });
    }

    fn request(&self, peer: Peer) -> Request {
        let topic = if self.run.chance(2) { format!("a/{}", "b".repeat(1_020)) } else { self.one_of(&TOPICS).into() };
        let payload = vec![b'p'; self.one_of(&[0, 1, 16, 16, 1_024, 1_500, 9_000])];
        let mut request = match self.run.index(100) {
            0..6 => Request::new(Code::POST, "login")
                .with(option::URI_QUERY, self.one_of(&["id=a", "id=a", "id=coap", "id="]))
                .with(option::URI_QUERY, self.one_of(&["", "", "expiry=1", "expiry=30"]))
                .with_payload(self.one_of(&["meter", "meter", GUEST, ""])),
            6 => Request::new(Code::DELETE, "login"),
            7 => Request::new(Code::GET, ".well-known/core"),
            8..11 if peer.transport.is_reliable() => {
                let signal = Request::new(self.one_of(&[Code::SETTINGS, Code::PING, Code::PONG]), "");
                return signal.with_number(option::MAX_MESSAGE_SIZE, self.one_of(&[0, 200, 100_000]));
            }
            8..40 => Request::on_topic(Code::GET, &topic).with_number(option::OBSERVE, self.one_of(&[0, 0, 0, 1])),
            40..55 => Request::on_topic(Code::GET, &topic).with_number(option::BLOCK2, self.one_of(&[0x16, 0x10, 2])),
            55..58 => Request::on_topic(Code::DELETE, &topic),
            _ => Request::on_topic(Code::POST, &topic).with_payload(payload),
        };
        request.token = Token::new(&vec![self.byte() % 3; self.one_of(&[0, 1, 1, 8])]).unwrap();
        if !self.tokens.is_empty() && self.run.chance(70) {
            let token = self.one_of(&self.tokens[self.tokens.len().saturating_sub(2)..]);
            request = request.with(option::URI_QUERY, [b"t=".as_slice(), &token].concat());
        }
        while self.run.chance(25) {
            request = match self.run.index(10) {
                0..3 => request.with(option::URI_QUERY, self.one_of(&PARAMETERS)),
                3 => request.with(option::ECHO, self.echo.clone()),
                _ => {
                    let number = self.one_of(&[0, 0x08, 0x10, 0x0e, 0x16, 0x17, 0xff_fff6, self.byte().into()]);
                    request.with_number(self.one_of(&NUMBER_OPTIONS), number)
                }
            };
        }
        request
    }

    fn damage(&self, bytes: &mut Vec<u8>) {
        let position = self.run.index(bytes.len().min(60));
        match self.run.index(3) {
            0 => bytes.truncate(position),
            1 => bytes.insert(position, self.byte()),
            _ => bytes[position] = self.byte(),
        }
    }

    /// Takes the messages of the nodes, and answers most of them.
    fn answer(&mut self) {
        let messages = std::mem::take(&mut self.paths.state().unclaimed);
        for (node, peer, bytes) in messages {
            let packet =
                if peer.transport.is_reliable() { Packet::read_frame(&bytes) } else { Packet::read_datagram(&bytes) };
            let packet = packet.unwrap();
            if packet.code == Code::CREATED {
                self.tokens.push(packet.payload.to_vec());
            }
            if let Some(echo) = packet.options.get(option::ECHO) {
                self.echo = echo.to_vec();
            }
            self.notifications += usize::from(packet.options.get(option::OBSERVE).is_some());
            match packet.header {
                Some(Header { kind: Kind::Confirmable, message_id }) if self.run.chance(70) => {
                    let kind = if self.run.chance(85) { Kind::Acknowledgement } else { Kind::Reset };
                    self.paths.arrive(node, peer, &empty(Header { kind, message_id }));
                }
                Some(_) => {}
                None => self.paths.gateway(node).call(|server| server.link_written(peer, bytes.len())),
            }
        }
    }
}
