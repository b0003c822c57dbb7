use super::{
    failure::{DECODE_ERROR, DECRYPT_ERROR, HANDSHAKE_FAILURE, PROTOCOL_VERSION},
    hello::{DTLS_1_0, DTLS_1_2},
    record::records,
    *,
};

const SECRET: &[u8] = b"the secret of meter-7";

const CCM_8: [u8; 2] = [0xc0, 0xa8];
const CBC: [u8; 2] = [0, 0xae];
/// A list with this one extension.
const EXTENDED_SECRET: &[u8] = &[0, 4, 0, 23, 0, 0];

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

/// The first ClientHello of a client with one cipher suite.
fn client_hello(version: [u8; 2], suite: [u8; 2], extensions: &[u8]) -> Vec<u8> {
    let body = [&version[..], &[7; 32], &[0, 0, 0, 2], &suite, &[1, 0], extensions].concat();
    let length = u8::try_from(body.len()).unwrap();
    let record_header = [&[22][..], &version, &[0; 9], &[12 + length]].concat();
    [&record_header[..], &[1, 0, 0, length, 0, 0, 0, 0, 0, 0, 0, length], &body].concat()
}

impl Port {
    fn new(handshakes: usize, connections: usize) -> Self {
        let limits = DtlsLimits { handshakes, connections, silent_after: Duration::from_secs(100) };
        let find = |name: &str| (name == "meter-7").then(|| (SECRET.to_vec(), Arc::new(()) as Credential));
        let now = Instant::now();
        Self { listener: DtlsListener::new(limits, Box::new(find), now), now, seen: Vec::new(), sent_bytes: 0 }
    }

    fn client(&self, identity: &str, secret: &'static [u8]) -> Dtls {
        let patient = config().handshake_timeout(Duration::from_secs(1_000)).flight_retries(20);
        let config = patient.with_psk_client(identity.into(), Arc::new(OneKey(secret))).build().unwrap();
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

    /// Sends a datagram from port 1. Returns the description of the alert, if there is a response.
    fn alert_for(&mut self, datagram: &[u8]) -> Option<u8> {
        self.listener.receive(address(1), 0, datagram, self.now);
        let answer = self.take_events().concat();
        assert!(answer.len() <= datagram.len());
        assert!(matches!(answer[..], [] | [21, .., 0, 2, 2, _]), "{answer:?} is not a fatal alert");
        answer.last().copied()
    }

    /// Sends the next flight of a client from port 1, and gives it the responses. Returns the flight.
    fn round_trip(&mut self, client: &mut Dtls) -> Vec<u8> {
        let flight = datagrams(client).concat();
        self.listener.receive(address(1), 0, &flight, self.now);
        self.take_events().iter().for_each(|answer| client.handle_packet(answer).unwrap());
        flight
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
fn wrong_name_and_wrong_secret_differ_only_in_the_log() {
    for (identity, secret, cause) in [("meter-8", SECRET, "no [[auth.key]]"), ("meter-7", b"a guess", "its secret")] {
        let mut port = Port::new(10, 10);
        let mut client = port.client(identity, secret);
        port.round_trip(&mut client);
        port.round_trip(&mut client);
        let last_flight = datagrams(&mut client).concat();
        let alerts: Vec<_> = records(&last_flight).map(|(_, record)| port.alert_for(record)).collect();
        assert_eq!(alerts, [None, None, Some(DECRYPT_ERROR)]);
        assert!(port.seen[0].contains(cause) && port.seen[0].contains(identity), "{:?}", port.seen);
        assert!(port.listener.handshakes.is_empty() && port.listener.connections.is_empty());
        // The client repeats its flight if the alert is lost.
        assert_eq!(port.alert_for(&last_flight), Some(HANDSHAKE_FAILURE));
    }
}

#[test]
fn last_flight_in_any_order_is_not_taken_for_a_wrong_key() {
    for order in [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]] {
        let mut port = Port::new(10, 10);
        let mut client = port.client("meter-7", SECRET);
        port.round_trip(&mut client);
        port.round_trip(&mut client);
        let last_flight = datagrams(&mut client).concat();
        let records: Vec<_> = records(&last_flight).map(|(_, record)| record).collect();

        for index in order {
            port.listener.receive(address(1), 0, records[index], port.now);
        }
        port.take_events();

        assert!(port.seen.iter().all(|event| event.starts_with("opened")), "{order:?}: {:?}", port.seen);
        assert_eq!(port.listener.handshakes.len() + port.listener.connections.len(), 1, "{order:?}");
    }
}

#[test]
fn unsupported_hello_gets_an_alert_and_changes_no_state() {
    for (hello, alert, options) in [
        (client_hello(DTLS_1_0, CBC, &[]), PROTOCOL_VERSION, &["PROTO_TLS1_2"][..]),
        (client_hello(DTLS_1_2, CCM_8, &[]), HANDSHAKE_FAILURE, &["EXTENDED_MASTER_SECRET"]),
        (client_hello(DTLS_1_2, CBC, EXTENDED_SECRET), HANDSHAKE_FAILURE, &["MBEDTLS_CCM_C"]),
        (client_hello(DTLS_1_2, CBC, &[]), HANDSHAKE_FAILURE, &["MBEDTLS_CCM_C", "EXTENDED_MASTER_SECRET"]),
        (client_hello(DTLS_1_2, CCM_8, &EXTENDED_SECRET[..3]), DECODE_ERROR, &["malformed"]),
    ] {
        let mut port = Port::new(10, 10);
        let mut connected = port.client("meter-7", SECRET);
        port.talk(1, &mut connected, "one");
        assert_eq!(port.alert_for(&hello), Some(alert));
        assert!(options.iter().all(|option| port.seen[2].contains(option)), "{:?}", port.seen);
        assert!(port.listener.handshakes.is_empty());
        port.talk(1, &mut connected, "two");
        assert_eq!(port.seen[3], "two 1");
    }
}

#[test]
fn alerts_get_no_answer() {
    let mut port = Port::new(10, 10);
    let alert = Failure::Malformed.alert().unwrap();
    let mut client = port.client("meter-7", SECRET);
    port.round_trip(&mut client);
    assert_eq!(port.alert_for(&alert), None);
    assert!(port.seen[0].contains("alert 50") && port.listener.handshakes.is_empty(), "{:?}", port.seen);
    assert_eq!(port.alert_for(&alert), None);
}

#[test]
fn late_hello_with_a_cookie_gets_an_alert_only_without_a_connection() {
    let mut port = Port::new(10, 10);
    let mut client = port.client("meter-7", SECRET);
    port.round_trip(&mut client);
    let with_cookie = port.round_trip(&mut client);
    port.talk(1, &mut client, "one");
    assert_eq!(port.alert_for(&with_cookie), None);
    assert_eq!(Port::new(10, 10).alert_for(&with_cookie), Some(HANDSHAKE_FAILURE));
}

#[test]
fn handshake_succeeds_with_a_long_delay_in_each_direction() {
    for delay_seconds in [8, 15, 30, 60] {
        let mut port = Port::new(10, 10);
        port.listener.limits.silent_after = HANDSHAKE_TIMEOUT;
        let mut client = port.client("meter-7", SECRET);
        client.send_application_data(b"one").unwrap();
        // Each place has the datagrams of one second.
        let mut to_node = VecDeque::from(vec![Vec::<Vec<u8>>::new(); delay_seconds]);
        let mut to_client = to_node.clone();
        for _ in 0..10 * delay_seconds {
            client.handle_timeout(port.now).unwrap();
            // The library expects that its output is taken after each input. Otherwise it appends new records to a
            // retransmitted flight.
            let mut sent = datagrams(&mut client);
            for datagram in to_client.pop_front().unwrap() {
                client.handle_packet(&datagram).unwrap();
                sent.extend(datagrams(&mut client));
            }
            to_node.pop_front().unwrap().iter().for_each(|it| port.listener.receive(address(1), 0, it, port.now));
            port.listener.tick(port.now);
            to_node.push_back(sent);
            to_client.push_back(port.take_events());
            port.now += Duration::from_secs(1);
        }
        assert_eq!(port.seen, ["opened 1", "one 1"], "with {delay_seconds} s");
    }
}

#[test]
fn forged_hellos_are_bounded_and_not_amplified() {
    let mut port = Port::new(5, 10);
    let hello = datagrams(&mut port.client("meter-7", SECRET)).remove(0);
    (0..50).for_each(|from| port.listener.receive(address(from), 0, &hello, port.now));
    assert_eq!(port.listener.handshakes.len(), 5);
    let answer_bytes = port.take_events()[0].len();
    port.wait(HANDSHAKE_TIMEOUT.as_secs());
    assert!(answer_bytes <= hello.len());
    assert!(port.sent_bytes <= 45 * answer_bytes + 5 * AMPLIFICATION_MAX * hello.len());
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
