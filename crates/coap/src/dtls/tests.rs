use super::*;

const SECRET: &[u8] = b"the secret of meter-7";

struct OneKey(&'static [u8]);

impl PskResolver for OneKey {
    fn resolve(&self, _: &[u8]) -> Option<Vec<u8>> {
        Some(self.0.to_vec())
    }
}

struct Port {
    listener: DtlsListener,
    now: Instant,
    /// All events except the datagrams, as text.
    seen: Vec<String>,
    sent_bytes: usize,
}

fn address(port: u16) -> SocketAddr {
    ([192, 0, 2, 1], port).into()
}

fn datagrams(client: &mut Dtls) -> Vec<Vec<u8>> {
    let mut datagrams = Vec::new();
    loop {
        match client.poll_output(&mut [0; 2048]) {
            Output::Packet(datagram) => datagrams.push(datagram.to_vec()),
            Output::Timeout(_) => return datagrams,
            _ => {}
        }
    }
}

impl Port {
    fn new(handshakes: usize, connections: usize) -> Self {
        let limits = DtlsLimits { handshakes, connections, silent_after: Duration::from_secs(100) };
        let find = |name: &str| (name == "meter-7").then(|| (SECRET.to_vec(), Arc::new(()) as Credential));
        let now = Instant::now();
        Self { listener: DtlsListener::new(limits, Box::new(find), now), now, seen: Vec::new(), sent_bytes: 0 }
    }

    fn client(&self, identity: &str, secret: &'static [u8]) -> Dtls {
        let config = config().with_psk_client(identity.into(), Arc::new(OneKey(secret))).build().unwrap();
        let mut client = Dtls::new_12_psk(Arc::new(config), self.now);
        client.set_active(true);
        client.handle_timeout(self.now).unwrap();
        client
    }

    fn take_events(&mut self) -> Vec<Vec<u8>> {
        let mut answers = Vec::new();
        while let Some(event) = self.listener.next_event() {
            match event {
                DtlsEvent::Send(_, datagram) => {
                    self.sent_bytes += datagram.len();
                    answers.push(datagram);
                }
                DtlsEvent::Opened(peer, _) => self.seen.push(format!("opened {}", peer.link)),
                DtlsEvent::Received(peer, bytes) => self.seen.push(format!("{} {}", bytes.escape_ascii(), peer.link)),
                DtlsEvent::Closed(peer) => self.seen.push(format!("closed {}", peer.link)),
                DtlsEvent::Refused(_, refusal) => self.seen.push(refusal.to_string()),
            }
        }
        answers
    }

    /// Passes datagrams in both directions until there are none.
    fn talk(&mut self, port: u16, client: &mut Dtls, text: &str) {
        client.send_application_data(text.as_bytes()).unwrap();
        let mut sent = datagrams(client);
        while !sent.is_empty() {
            sent.iter().for_each(|datagram| self.listener.receive(address(port), 0, datagram, self.now));
            self.take_events().iter().for_each(|answer| client.handle_packet(answer).unwrap());
            sent = datagrams(client);
        }
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now += Duration::from_secs(1);
            self.listener.tick(self.now);
            self.take_events();
        }
    }
}

#[test]
fn connection_lasts_until_a_new_handshake_of_its_address_has_ended() {
    let mut port = Port::new(10, 10);
    let mut first = port.client("meter-7", SECRET);
    port.talk(1, &mut first, "one");
    let forged = datagrams(&mut port.client("meter-7", b"a guess"));
    port.listener.receive(address(1), 0, &forged[0], port.now);
    port.take_events();
    port.talk(1, &mut first, "two");
    let mut restarted = port.client("meter-7", SECRET);
    port.talk(1, &mut restarted, "three");
    port.wait(110);
    assert_eq!(port.seen, ["opened 1", "one 1", "two 1", "opened 3", "closed 1", "three 3", "closed 3"]);
}

#[test]
fn wrong_name_and_wrong_secret_are_named() {
    for (identity, secret, cause) in [("meter-8", SECRET, "no [[auth.key]]"), ("meter-7", b"a guess", "its secret")] {
        let mut port = Port::new(10, 10);
        let mut client = port.client(identity, secret);
        port.talk(1, &mut client, "one");
        port.wait(31);
        assert!(port.seen[0].contains(cause) && port.seen[0].contains(identity), "{:?}", port.seen);
        assert!(port.listener.handshakes.is_empty() && port.listener.connections.is_empty());
    }
}

#[test]
fn forged_hellos_are_bounded_and_not_amplified() {
    let mut port = Port::new(5, 10);
    let hello = datagrams(&mut port.client("meter-7", SECRET)).remove(0);
    (0..50).for_each(|from| port.listener.receive(address(from), 0, &hello, port.now));
    assert_eq!(port.listener.handshakes.len(), 5);
    port.wait(40);
    assert!(port.sent_bytes <= AMPLIFICATION_MAX * 50 * hello.len());
    assert!(port.listener.handshakes.is_empty());
    for len in 0..hello.len() {
        port.listener.receive(address(1), 0, &hello[..len], port.now);
        assert!(port.listener.handshakes.is_empty(), "{len} bytes have created state");
    }
}

#[test]
fn connections_beyond_the_limit_are_closed() {
    let mut port = Port::new(10, 1);
    let mut first = port.client("meter-7", SECRET);
    port.talk(1, &mut first, "one");
    let mut second = port.client("meter-7", SECRET);
    port.talk(2, &mut second, "two");
    assert!(port.seen[2].contains("coap.dtls_connections"), "{:?}", port.seen);
    assert_eq!(port.listener.connections.len(), 1);
}
