//! Gossip over real sockets on loopback.

use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::{net::UdpSocket, time::timeout};

use super::*;

const SECRET: &[u8] = b"a secret of at least thirty-two bytes";

struct Node {
    gossip: Gossip,
    address: SocketAddr,
}

impl Node {
    fn start(name: &str, incarnation: u64, secrets: &Secrets) -> Self {
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_nonblocking(true).unwrap();
        let address = socket.local_addr().unwrap();
        let config = GossipConfig {
            node: NodeId::new(name, incarnation),
            advertise: address,
            zone: "here".into(),
            version: "1.2.3".to_owned(),
            state: MemberState::Joining,
            secrets: secrets.clone(),
        };
        Self { gossip: Gossip::start(config, Box::new(UdpSocket::from_std(socket).unwrap())).unwrap(), address }
    }

    /// Waits until the node sees exactly these other nodes (`name:incarnation`), and returns how long that took.
    async fn sees(&self, nodes: &[&str]) -> Duration {
        self.sees_that(|live| names(live) == nodes).await
    }

    async fn sees_that(&self, mut is: impl FnMut(&[GossipMember]) -> bool) -> Duration {
        let (start, mut live) = (Instant::now(), self.gossip.live());
        let seen = timeout(Duration::from_secs(10), live.wait_for(|live| is(live))).await;
        assert!(seen.is_ok(), "the node sees {:?}", self.gossip.live().borrow());
        start.elapsed()
    }
}

fn names(live: &[GossipMember]) -> Vec<String> {
    live.iter().map(|gossip_member| format!("{}:{}", gossip_member.node, gossip_member.node.incarnation)).collect()
}

fn secrets(name: &str, current: &[u8]) -> Secrets {
    Secrets::new(name, Some(current), None)
}

#[tokio::test]
async fn nodes_find_each_other_and_detect_state_changes_goodbyes_and_crashes() {
    let secrets = secrets("x", SECRET);
    let [a, b, c, d] = ["a", "b", "c", "d"].map(|name| Node::start(name, 1, &secrets));
    for other in [&b, &c, &d] {
        other.gossip.add_seed(a.address);
    }
    tokio::join!(a.sees(&["b:1", "c:1", "d:1"]), b.sees(&["a:1", "c:1", "d:1"]), c.sees(&["a:1", "b:1", "d:1"]));
    let seen = a.gossip.live().borrow()[0].clone();
    assert_eq!((seen.address, &*seen.zone, &*seen.version), (b.address, "here", "1.2.3"));
    assert_eq!(seen.state, MemberState::Joining);

    b.gossip.set_state(MemberState::Ready);
    let took = a.sees_that(|live| live[0].state == MemberState::Ready).await;
    assert!(took < Duration::from_millis(500), "{took:?}");

    let (took, ()) = tokio::join!(a.sees(&["c:1", "d:1"]), b.gossip.leave());
    assert!(took < Duration::from_secs(1), "{took:?}");

    drop(c);
    let took = a.sees(&["d:1"]).await;
    assert!(took < Duration::from_secs(5), "{took:?}");
}

/// Other nodes remember the old incarnation of a restarted node for seconds.
#[tokio::test]
async fn restarted_node_is_listed_once_with_its_new_incarnation() {
    let secrets = secrets("x", SECRET);
    let (a, b) = (Node::start("a", 1, &secrets), Node::start("b", 1, &secrets));
    b.gossip.add_seed(a.address);
    a.sees(&["b:1"]).await;
    drop(b);
    let b = Node::start("b", 2, &secrets);
    b.gossip.add_seed(a.address);
    let mut seen = Vec::new();
    a.sees_that(|live| {
        seen.push(names(live));
        live.iter().any(|gossip_member| gossip_member.node.incarnation == 2)
    })
    .await;
    assert!(seen.iter().all(|live| live.len() == 1), "{seen:?}");
    b.sees(&["a:1"]).await;
}

#[tokio::test]
async fn chitchat_is_restarted_after_an_error() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _local = ::metrics::set_default_local_recorder(&recorder);
    let secrets = secrets("x", SECRET);
    let (a, b) = (Node::start("a", 1, &secrets), Node::start("b", 1, &secrets));
    b.gossip.add_seed(a.address);
    tokio::join!(a.sees(&["b:1"]), b.sees(&["a:1"]));
    b.gossip.socket.fault.store(true, Ordering::Relaxed);
    while !recorder.handle().render().contains("tickwire_gossip_restarts_total 1") {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    b.gossip.set_state(MemberState::Ready);
    a.sees_that(|live| live.len() == 1 && live[0].state == MemberState::Ready).await;
    b.sees(&["a:1"]).await;
}

/// Nodes get the new secret one after the other, and no node may be lost.
#[tokio::test]
async fn gossip_works_during_a_secret_rotation() {
    let old = Node::start("old", 1, &secrets("x", b"old"));
    let both = Node::start("both", 1, &Secrets::new("x", Some(b"new"), Some(b"old")));
    let new = Node::start("new", 1, &secrets("x", b"new"));
    both.gossip.add_seed(old.address);
    both.gossip.add_seed(new.address);
    tokio::join!(
        both.sees(&["new:1", "old:1"]),
        old.sees_that(|live| !live.is_empty()),
        new.sees_that(|live| !live.is_empty())
    );
}

/// A secret that ends in a newline is used with it, and accepted without it. So operators can remove the newline.
#[tokio::test]
async fn newline_is_removed_from_the_secret_one_node_after_the_other() {
    let released = secrets("x", b"secret\n");
    let upgraded = Secrets::new("x", Some(b"secret\n"), Some(b"secret"));
    let corrected = secrets("x", b"secret");
    let mut nodes = ["a", "b", "c"].map(|name| Node::start(name, 1, &released));
    let introduce = |nodes: &[Node]| {
        for node in nodes {
            nodes.iter().for_each(|other| node.gossip.add_seed(other.address));
        }
    };
    introduce(&nodes);
    for (round, secrets) in [(2, &upgraded), (3, &corrected)] {
        for index in 0..nodes.len() {
            nodes[index].gossip.leave().await;
            nodes[index] = Node::start(["a", "b", "c"][index], round, secrets);
            introduce(&nodes);
            for node in &nodes {
                node.sees_that(|live| live.len() == 2).await;
            }
        }
    }
}

#[tokio::test]
async fn foreign_forged_and_replayed_datagrams_are_rejected_and_counted() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _local = ::metrics::set_default_local_recorder(&recorder);
    let a = Node::start("a", 1, &secrets("x", SECRET));
    let foreign_nodes = [Node::start("b", 1, &secrets("x", b"another")), Node::start("c", 1, &secrets("y", SECRET))];
    foreign_nodes.iter().for_each(|foreign_node| foreign_node.gossip.add_seed(a.address));

    // Records a valid datagram in order to replay it.
    let eavesdropper = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let victim = Node::start("d", 1, &secrets("x", SECRET));
    victim.gossip.add_seed(eavesdropper.local_addr().unwrap());
    let mut datagram = vec![0; 2048];
    let length = eavesdropper.recv(&mut datagram).await.unwrap();
    datagram.truncate(length);
    drop(victim);
    let mut forged = datagram.clone();
    forged[length - 1] ^= 1;
    for datagram in [&datagram, &datagram, &forged, &b"hello".to_vec(), &Vec::new()] {
        eavesdropper.send_to(datagram, a.address).await.unwrap();
    }

    for reason in ["secret", "cluster", "replayed", "forged", "garbled"] {
        let line = format!("tickwire_gossip_rejected_total{{reason=\"{reason}\"}}");
        let counted = async {
            while !recorder.handle().render().contains(&line) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        assert!(timeout(Duration::from_secs(5), counted).await.is_ok(), "{reason}: {}", recorder.handle().render());
    }
    assert!(a.gossip.live().borrow().is_empty());
    assert!(foreign_nodes.iter().all(|foreign_node| foreign_node.gossip.live().borrow().is_empty()));
}
