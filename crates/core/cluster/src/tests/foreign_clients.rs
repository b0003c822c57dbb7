//! Clients and servers that are not nodes or do not follow the protocol.

use tickwire_proto::mesh::v1::{Packet, Refusal, RouteStep, Run, link_client::LinkClient};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::mpsc,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::{counts::Counts, reachability::Firewall, *};
use crate::{
    encryption::Protection::{self, Clear},
    handshake::{self, Connection, HandshakeError, PeerStream},
    membership::NodeInfo,
    metrics::{BREAKS, REFUSED},
    proof::{ProofKeys, Role, transcript},
    sending::Outgoing,
    wire,
};

/// A client that sends single packets, in clear text.
struct RawClient {
    outgoing: mpsc::Sender<Packet>,
    incoming: Streaming<Packet>,
}

impl RawClient {
    async fn new(address: SocketAddr) -> Self {
        let mut client = LinkClient::connect(format!("http://{address}")).await.unwrap();
        let (outgoing, packets) = mpsc::channel(8);
        let incoming = client.carry(ReceiverStream::new(packets)).await.unwrap().into_inner();
        Self { outgoing, incoming }
    }

    async fn exchange(&mut self, packet: Packet) -> Packet {
        self.outgoing.send(packet).await.unwrap();
        self.incoming.message().await.unwrap().unwrap()
    }
}

fn proof_keys() -> ProofKeys {
    ProofKeys::new(&config("0", &[]).secrets)
}

/// The hello of a node "0" of version 0.7.0. Its name is lower than all others, so it opens the links.
fn hello() -> Packet {
    hello_of("0", "0.7.0")
}

fn hello_of(name: &str, version: &str) -> Packet {
    let info = NodeInfo {
        node: NodeId::new(name, 1),
        address: "127.0.0.1:1".parse().unwrap(),
        zone: "".into(),
        version: version.to_owned(),
        state: MemberState::Ready,
    };
    Packet { hello: wire::write_hello("test", &info, None, &[7; 32]), ..Packet::default() }
}

/// Opens both streams of a link.
async fn link(address: SocketAddr) -> (RawClient, RawClient) {
    let (mut urgent, mut bulk) = (RawClient::new(address).await, RawClient::new(address).await);
    let answer = urgent.exchange(hello()).await;
    let transcript = transcript(&hello().hello, &answer.hello);
    assert!(proof_keys().verify(Role::Responder, &transcript, Clear, &answer.proofs));
    let proofs = proof_keys().prove(Role::Dialler, &transcript, Clear);
    assert!(urgent.exchange(Packet { proofs, ..Packet::default() }).await.welcome);
    let proofs = proof_keys().prove(Role::Bulk, &transcript, Clear);
    let bulk_of = Bytes::copy_from_slice(&transcript);
    assert!(bulk.exchange(Packet { proofs, bulk_of, ..Packet::default() }).await.welcome);
    (urgent, bulk)
}

/// A stopped process looks like this, and so does a host that has vanished without closing its connections.
#[tokio::test]
async fn missing_heartbeats_end_the_link() {
    let (counts, _guard) = Counts::begin();
    let a = start(config("a", &[])).await;
    let _calls = link(a.cluster.address()).await;
    let silent_peer = NodeId::new("0", 1);
    a.inbound.until_event(&InboundEvent::Linked(silent_peer.clone())).await;
    let began = std::time::Instant::now();
    a.inbound.until_event(&InboundEvent::Unlinked(silent_peer)).await;
    assert!(began.elapsed() < Duration::from_millis(3_500), "{:?}", began.elapsed());
    assert_eq!(counts.get(BREAKS, "silent"), 1);
}

/// The peer sends heartbeats but does not read. Its lane fills up, and other peers are not affected.
#[tokio::test]
async fn slow_peer_does_not_delay_other_peers() {
    let a = start(config("a", &[])).await;
    let b = start(config("b", &[a.cluster.address()])).await;
    a.links_with(&b).await;
    let (urgent, bulk) = link(a.cluster.address()).await;
    let slow = NodeId::new("0", 1);
    a.inbound.until_event(&InboundEvent::Linked(slow.clone())).await;
    let message = Bytes::from(vec![b'x'; 10_000]);
    let fills = async {
        let mut heartbeats = tokio::time::interval(Duration::from_millis(20));
        while a.cluster.send(&slow, Lane::Publish, Part::PubSub, message.clone()) != Err(SendError::Full) {
            for _ in 0..500 {
                let _ = a.cluster.send(&slow, Lane::Publish, Part::PubSub, message.clone());
            }
            heartbeats.tick().await;
            for client in [&urgent, &bulk] {
                let _ = client.outgoing.try_send(Packet { ping: 1, ..Packet::default() });
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(20), fills).await.expect("the lane fills up");
    for number in 0..100 {
        let answer =
            a.cluster.request(&b.id(), Lane::Publish, Part::Market, number.to_string().into(), Duration::from_secs(1));
        assert_eq!(answer.await.unwrap(), number.to_string());
    }
    assert_eq!(a.inbound.count(&InboundEvent::Unlinked(slow)), 0);
}

/// A proof is only valid in the handshake for which it was made.
#[tokio::test]
async fn replayed_handshake_is_rejected() {
    let a = start(config("a", &[])).await;
    let mut honest = RawClient::new(a.cluster.address()).await;
    let answer = honest.exchange(hello()).await;
    let proofs = proof_keys().prove(Role::Dialler, &transcript(&hello().hello, &answer.hello), Clear);
    assert!(honest.exchange(Packet { proofs: proofs.clone(), ..Packet::default() }).await.welcome);
    let mut replay = RawClient::new(a.cluster.address()).await;
    replay.exchange(hello()).await;
    let answer = replay.exchange(Packet { proofs, ..Packet::default() }).await;
    assert_eq!(answer.refusal(), Refusal::Secret);
}

#[tokio::test]
async fn only_a_peer_that_cannot_encrypt_is_welcome_in_clear_text() {
    let (counts, _guard) = Counts::begin();
    let a = start(config("a", &[])).await;

    let hello = hello_of("0", "0.8.0");
    let mut peer = RawClient::new(a.cluster.address()).await;
    let answer = peer.exchange(hello.clone()).await;
    let proofs = proof_keys().prove(Role::Dialler, &transcript(&hello.hello, &answer.hello), Clear);
    peer.outgoing.send(Packet { proofs, ..Packet::default() }).await.unwrap();
    assert!(!matches!(peer.incoming.message().await, Ok(Some(_))));
    assert_eq!(counts.get(REFUSED, "unencrypted"), 1);

    let _streams = link(a.cluster.address()).await;
    a.inbound.until_event(&InboundEvent::Linked(NodeId::new("0", 1))).await;
    let members = a.cluster.report().members;
    assert!(!members.iter().find_map(|member| member.link.as_ref()).unwrap().is_encrypted);
}

/// Otherwise a relay could cut the link between two new nodes, and read their messages on the way through an old one.
#[tokio::test]
async fn link_in_clear_text_carries_indirect_links_only_to_old_nodes() {
    for (version, expected) in [("0.7.0", RouteStep::Accept), ("0.8.0", RouteStep::Close)] {
        // These two hear each other only by gossip.
        let a = start_in(Arc::new(Firewall::default()), config("a", &[])).await;
        let b = ClusterConfig { version, ..config("b", &[a.cluster.address()]) };
        let b = start_in(Arc::new(Firewall::default()), b).await;
        a.sees(&[&a, &b]).await;

        let (mut urgent, _bulk) = link(a.cluster.address()).await;
        let hello = hello_of("b", "0.7.0");
        let open = Run {
            lane: wire::lane_number(Lane::Control),
            part: wire::MESH_PART,
            messages: vec![hello.hello],
            route: Some(wire::write_route(&b.id(), &a.id(), 1, RouteStep::Open)),
            ..Run::default()
        };

        let mut packet = urgent.exchange(Packet { runs: vec![open], ..Packet::default() }).await;
        let route = loop {
            match packet.runs.into_iter().find_map(|run| run.route) {
                Some(route) => break route,
                None => packet = urgent.incoming.message().await.unwrap().unwrap(),
            }
        };
        assert_eq!(route.step(), expected, "{version}");
    }
}

/// A relay that answers the second stream itself would get the messages of the bulk lane.
#[tokio::test]
async fn welcome_of_an_encrypted_stream_needs_a_proof() {
    let a = start(config("a", &[])).await;
    let mut client = LinkClient::connect(format!("http://{}", a.cluster.address())).await.unwrap();
    let (outgoing, packets) = Outgoing::new();
    let incoming = client.carry(packets).await.unwrap().into_inner();
    let connection = Connection { _end: CancellationToken::new().drop_guard(), _channel: None };
    let mut bulk = PeerStream { incoming, outgoing, connection, protection: Protection::Bound([1; 32]) };

    // The node sends a welcome that is valid for its own end of the connection, and this end has another binding.
    let mut urgent = RawClient::new(a.cluster.address()).await;
    let transcript = transcript(&hello().hello, &urgent.exchange(hello()).await.hello);
    let proofs = proof_keys().prove(Role::Dialler, &transcript, Clear);
    assert!(urgent.exchange(Packet { proofs, ..Packet::default() }).await.welcome);
    let proofs = proof_keys().prove(Role::Bulk, &transcript, Clear);
    bulk.send(Packet { proofs, bulk_of: Bytes::copy_from_slice(&transcript), ..Packet::default() }).await.unwrap();

    let proved = handshake::prove(&a.cluster.mesh, &mut bulk, Role::Bulk, &transcript).await;
    assert_eq!(proved, Err(HandshakeError::Refused(Refusal::Secret)));
}

#[tokio::test]
async fn invalid_connections_are_closed_and_do_not_block_nodes() {
    let (counts, _guard) = Counts::begin();
    let a = start(config("a", &[])).await;
    let mut silent = Vec::new();
    for bytes in
        [&b"\xff\x00\x17\x03random"[..], b"GET / HTTP/1.1\r\nhost: x\r\n\r\n", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"]
    {
        let mut stream = TcpStream::connect(a.cluster.address()).await.unwrap();
        stream.write_all(bytes).await.unwrap();
        silent.push(stream);
    }
    // A stream without a packet, and an invalid hello.
    let _half = RawClient::new(a.cluster.address()).await;
    let answer =
        RawClient::new(a.cluster.address()).await.exchange(Packet { hello: "x".into(), ..Packet::default() }).await;
    assert_eq!(answer.refusal(), Refusal::Nonsense);
    // More bytes than allowed before authentication.
    let mut long = RawClient::new(a.cluster.address()).await;
    long.outgoing.send(Packet { hello: vec![0; 1 << 20].into(), ..Packet::default() }).await.unwrap();
    assert!(!matches!(long.incoming.message().await, Ok(Some(_))));
    let b = start(config("b", &[a.cluster.address()])).await;
    a.links_with(&b).await;
    counts.wait_for(REFUSED, "silent", 2).await;
    for mut stream in silent {
        let mut rest = Vec::new();
        let closed = tokio::time::timeout(Duration::from_secs(10), stream.read_to_end(&mut rest)).await;
        closed.expect("closed").ok();
    }
    assert_eq!(a.inbound.count(&InboundEvent::Unlinked(b.id())), 0);
}

/// A server that is being replaced sends GOAWAY and may keep the connection open.
#[tokio::test]
async fn goaway_ends_the_attempt_and_the_peer_is_dialled_again() {
    const SETTINGS: &[u8] = &[0, 0, 0, 4, 0, 0, 0, 0, 0];
    const GOAWAY: &[u8] = &[0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let a = start(config("a", &[listener.local_addr().unwrap()])).await;
    let mut open = Vec::new();
    for _ in 0..3 {
        let accepted = tokio::time::timeout(Duration::from_secs(20), listener.accept()).await;
        let (mut stream, _) = accepted.expect("dialled again").unwrap();
        stream.write_all(&[SETTINGS, GOAWAY].concat()).await.unwrap();
        open.push(stream);
    }
    a.cluster.wait_for_peers().await;
}

/// The port of a frozen node looks like this.
#[tokio::test]
async fn start_ends_although_an_open_port_never_answers() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let seeds = [listener.local_addr().unwrap()];
    let a = start(ClusterConfig { join_timeout: Duration::from_millis(100), ..config("a", &seeds) }).await;
    tokio::time::timeout(Duration::from_secs(60), a.cluster.wait_for_peers()).await.unwrap();
    assert!(reachability::failure_of(&a, "did not answer").await.fix.contains("firewall"));
}

#[tokio::test]
async fn nodes_before_the_last_release_are_refused() {
    let (counts, _guard) = Counts::begin();
    let a = start(config("a", &[])).await;
    for (version, is_welcome) in [("0.1.0", false), ("0.4.0", false), ("0.6.1", false), ("0.7.0", true)] {
        let hello = hello_of("0", version);
        let mut peer = RawClient::new(a.cluster.address()).await;
        let answer = peer.exchange(hello.clone()).await;
        let proofs = proof_keys().prove(Role::Dialler, &transcript(&hello.hello, &answer.hello), Clear);
        let answer = peer.exchange(Packet { proofs, ..Packet::default() }).await;
        assert_eq!((answer.welcome, answer.refusal() == Refusal::Version), (is_welcome, !is_welcome), "{version}");
    }
    assert_eq!(counts.get(REFUSED, "version"), 3);
}
