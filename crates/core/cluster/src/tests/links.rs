//! Links between nodes that belong to one cluster.

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test]
async fn linked_nodes_exchange_messages_and_requests() {
    let a = start(config("a", &[])).await;
    let b = start(config("b", &[a.cluster.address()])).await;
    let c = start(config("c", &[a.cluster.address(), b.cluster.address()])).await;
    for (one, other) in [(&a, &b), (&b, &c), (&a, &c)] {
        one.links_with(other).await;
        for (from, to) in [(one, other), (other, one)] {
            from.cluster.send(&to.id(), Lane::Publish, Part::PubSub, "hello".into()).unwrap();
            to.inbound
                .until_event(&InboundEvent::Message(from.id(), Lane::Publish, Part::PubSub, "hello".into()))
                .await;
            for lane in [Lane::Control, Lane::Bulk] {
                let answer = from.cluster.request(&to.id(), lane, Part::Market, "what?".into(), MINUTE).await;
                assert_eq!(answer.unwrap(), "what?");
            }
        }
    }
    for node in [&a, &b, &c] {
        node.cluster.wait_for_peers().await;
        node.sees(&[&a, &b, &c]).await;
    }
    let report = a.cluster.report();
    assert_eq!(report.members.len(), 3);
    a.end().await;
    b.sees(&[&b, &c]).await;
    b.end().await;
    c.end().await;
}

async fn pair() -> (Node, Node) {
    let a = start(config("a", &[])).await;
    let b = start(config("b", &[a.cluster.address()])).await;
    a.links_with(&b).await;
    (a, b)
}

#[tokio::test]
async fn only_linked_nodes_hand_sessions_over() {
    let (a, b) = pair().await;
    assert!(a.cluster.is_linked(&b.id()) && b.cluster.is_linked(&a.id()));
    assert!(!a.cluster.is_linked(&NodeId::new("c", 1)));
    a.end().await;
    b.end().await;
}

/// The lanes have separate queues and share two connections.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_lane_delivers_messages_once_and_in_order() {
    const MESSAGES: usize = 4_000;
    let (a, b) = pair().await;
    for (from, to) in [(&a, &b), (&b, &a)] {
        for number in 0..MESSAGES {
            for (lane, part) in
                Lane::ALL.into_iter().zip([Part::Market, Part::PubSub].into_iter().cycle().skip(number / 10))
            {
                from.cluster.send(&to.id(), lane, part, number.to_string().into()).unwrap();
            }
        }
        let expected: Vec<_> = (0..MESSAGES).map(|number| Bytes::from(number.to_string())).collect();
        for lane in Lane::ALL {
            let all =
                |events: &[InboundEvent]| (RecordingInbound::messages_of(events, lane).len() >= MESSAGES).then_some(());
            to.inbound.wait_for("all messages", all).await;
            assert_eq!(
                RecordingInbound::messages_of(&to.inbound.events.lock(), lane),
                expected.iter().collect::<Vec<_>>()
            );
        }
    }
}

#[tokio::test]
async fn link_up_precedes_and_link_down_follows_all_messages() {
    let (a, b) = pair().await;
    for _ in 0..100 {
        b.cluster.send(&a.id(), Lane::Publish, Part::PubSub, "x".into()).unwrap();
    }
    let b_id = b.id();
    b.end().await;
    a.inbound.until_event(&InboundEvent::Unlinked(b_id.clone())).await;
    assert_eq!(a.cluster.send(&b_id, Lane::Publish, Part::PubSub, "x".into()), Err(SendError::Unknown));
    let a_ear = Arc::clone(&a.inbound);
    a.end().await;
    let events: Vec<_> =
        a_ear.events.lock().iter().filter(|events| !matches!(events, InboundEvent::View(_))).cloned().collect();
    assert_eq!(
        (events.first(), events.last()),
        (Some(&InboundEvent::Linked(b_id.clone())), Some(&InboundEvent::Unlinked(b_id)))
    );
}

/// The closed connection and the closed port are enough to detect a crash. Gossip and a third node are not needed.
#[tokio::test]
async fn crash_is_detected_at_once_and_restart_is_a_new_incarnation() {
    let (a, b) = pair().await;
    let (b_id, address) = (b.id(), b.cluster.address());
    b.crash().await;
    a.inbound.until_event(&InboundEvent::Unlinked(b_id.clone())).await;
    a.sees(&[&a]).await;
    let again = ClusterConfig { node: NodeId::new("b", 2), listen: address, ..config("b", &[]) };
    let b = start(again).await;
    a.links_with(&b).await;
    a.sees(&[&a, &b]).await;
    assert_eq!(a.inbound.count(&InboundEvent::Linked(b_id.clone())), 1);
    assert_eq!(a.inbound.count(&InboundEvent::Unlinked(b_id)), 1);
}

/// The same name on two nodes is a configuration error, which must not affect the node that is already linked.
#[tokio::test]
async fn node_with_a_name_in_use_waits_until_the_other_node_is_gone() {
    let (a, old) = pair().await;
    let new = start(ClusterConfig { node: NodeId::new("b", 2), ..config("b", &[a.cluster.address()]) }).await;
    assert!(reachability::failure_of(&new, "name").await.fix.contains("node.id"));
    assert_eq!(a.inbound.count(&InboundEvent::Unlinked(old.id())), 0);
    assert!(a.cluster.view().is_alive(&old.id()) && !a.cluster.view().is_alive(&new.id()));
    old.crash().await;
    a.links_with(&new).await;
    a.sees(&[&a, &new]).await;
}

#[tokio::test]
async fn goodbye_removes_a_node_at_once() {
    let (a, b) = pair().await;
    b.cluster.announce(MemberState::Draining);
    a.sees_state(&b, MemberState::Draining).await;
    b.cluster.leave().await;
    assert!(!a.cluster.view().is_alive(&b.id()), "peers have handled the goodbye when `leave` returns");
    b.cluster.send(&a.id(), Lane::Control, Part::Market, "after the goodbye".into()).unwrap();
    a.inbound
        .until_event(&InboundEvent::Message(b.id(), Lane::Control, Part::Market, "after the goodbye".into()))
        .await;
    assert_eq!(a.inbound.count(&InboundEvent::Unlinked(b.id())), 0);
}

#[tokio::test]
async fn requests_end_with_an_answer_or_an_error() {
    let (a, b) = pair().await;
    let ask =
        |body: &'static str, deadline| a.cluster.request(&b.id(), Lane::Ingest, Part::Market, body.into(), deadline);
    let (first, second) = (ask("1", MINUTE), ask("2", MINUTE));
    assert_eq!((second.await.unwrap(), first.await.unwrap()), ("2".into(), "1".into()));
    let request = |body: &'static str| InboundEvent::Request(a.id(), Lane::Ingest, Part::Market, body.into());
    let asked: Vec<_> =
        b.inbound.events.lock().iter().filter(|events| matches!(events, InboundEvent::Request(..))).cloned().collect();
    assert_eq!(asked, [request("1"), request("2")], "requests are sent in the order of the calls");
    assert_eq!(ask("never", Duration::from_millis(20)).await, Err(RequestError::Timeout));
    let cut_off = ask("never", MINUTE);
    b.inbound
        .wait_for("both", |events| {
            (events.iter().filter(|events| **events == request("never")).count() == 2).then_some(())
        })
        .await;
    b.crash().await;
    assert_eq!(cut_off.await, Err(RequestError::Unreachable));
}

/// A full lane affects neither other lanes nor heartbeats.
#[tokio::test]
async fn full_lane_rejects_messages_and_other_lanes_still_work() {
    let (a, b) = pair().await;
    // The writing task cannot run before this task waits.
    let mut sent = 0;
    while a.cluster.send(&b.id(), Lane::Publish, Part::PubSub, "x".into()).is_ok() {
        sent += 1;
    }
    assert_eq!(sent, crate::outbox::capacity(Lane::Publish));
    assert_eq!(a.cluster.send(&b.id(), Lane::Publish, Part::PubSub, "x".into()), Err(SendError::Full));
    assert_eq!(
        a.cluster.request(&b.id(), Lane::Publish, Part::PubSub, "x".into(), MINUTE).await,
        Err(RequestError::Full)
    );
    a.cluster.send(&b.id(), Lane::Control, Part::PubSub, "first".into()).unwrap();
    b.inbound
        .wait_for("all", |events| (RecordingInbound::messages_of(events, Lane::Publish).len() == sent).then_some(()))
        .await;
    b.inbound.until_event(&InboundEvent::Message(a.id(), Lane::Control, Part::PubSub, "first".into())).await;
}

#[tokio::test]
async fn protocol_violation_breaks_the_link_and_the_nodes_link_again() {
    let (a, b) = pair().await;
    b.cluster.send(&a.id(), Lane::Control, Part::PubSub, "nonsense".into()).unwrap();
    for (node, other) in [(&a, &b), (&b, &a)] {
        node.inbound
            .wait_for("a second link", |events| {
                let links = events.iter().filter(|events| **events == InboundEvent::Linked(other.id())).count();
                (links == 2).then_some(())
            })
            .await;
        assert_eq!(node.inbound.count(&InboundEvent::Unlinked(other.id())), 1);
    }
}

/// A name with several DNS records can give several addresses of one node. The second attempt must not replace the link of the first one.
#[tokio::test]
async fn peer_with_several_addresses_gets_one_link_and_the_own_address_none() {
    let (counts, _guard) = counts::Counts::begin();
    let any = "0.0.0.0:0".parse().unwrap();
    let b = start(ClusterConfig { listen: any, ..config("b", &[]) }).await;
    let port = b.cluster.address().port();
    // The node has to know its own port before it is bound. This range is outside the ports that the system assigns to other sockets.
    let is_free = |port: &u16| std::net::TcpListener::bind(("0.0.0.0", *port)).is_ok();
    let own_port = (21_000..30_000).find(is_free).unwrap();
    let seeds = [(1, port), (2, port), (3, port), (4, own_port)].map(|(last, port)| ([127, 0, 0, last], port).into());
    let a = start(ClusterConfig { listen: ([0, 0, 0, 0], own_port).into(), ..config("a", &seeds) }).await;
    a.links_with(&b).await;
    a.cluster.wait_for_peers().await;
    assert_eq!(a.inbound.count(&InboundEvent::Linked(b.id())), 1);
    assert_eq!(counts.get(crate::metrics::LINKS, ""), 2);
    assert!(!counts.all().keys().any(|key| key.starts_with(crate::metrics::REFUSED)), "{:?}", counts.all());
}

/// A node that drains may end before it has passed a broadcast on.
#[tokio::test]
async fn ready_peers_relay_broadcasts() {
    let a = start(config("a", &[])).await;
    let b = start(ClusterConfig { zone: "north".into(), ..config("b", &[a.cluster.address()]) }).await;
    a.links_with(&b).await;
    a.sees_state(&b, MemberState::Ready).await;
    assert_eq!(a.cluster.relay_zone(&b.id()).as_deref(), Some("north"));
    assert_eq!(a.cluster.relay_zone(&a.id()), None);
    b.cluster.announce(MemberState::Draining);
    a.sees_state(&b, MemberState::Draining).await;
    assert_eq!(a.cluster.relay_zone(&b.id()), None);
}

/// The node and its peer share this thread, so both stop.
#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "the thread has to stop")]
async fn parts_of_a_node_learn_that_it_was_paused() {
    let (a, b) = pair().await;
    std::thread::sleep(Duration::from_millis(2_500));
    for node in [&a, &b] {
        node.inbound.until_event(&InboundEvent::Resumed).await;
        assert_eq!(node.inbound.count(&InboundEvent::Resumed), 1);
    }
    a.sees(&[&a, &b]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn large_batch_delays_only_its_own_lane() {
    let (a, b) = pair().await;
    let ask = |lane, body: &Bytes| a.cluster.request(&b.id(), lane, Part::Market, body.clone(), MINUTE);
    let mut bodies: Vec<Bytes> = vec!["slow".repeat(1_000).into(), "small".into()];
    let mut answers: Vec<_> = bodies.iter().map(|body| ask(Lane::Ingest, body)).collect();
    // This lane is less urgent, so its request arrives after the two others.
    let other = ask(Lane::Publish, &"other".into()).await;
    bodies.extend((0..200).map(|number| format!("{number:4}").repeat(number % 3 * 300 + 1).into()));
    answers.extend(bodies[2..].iter().map(|body| ask(Lane::Ingest, body)));
    b.inbound.gate.set(()).unwrap();
    assert_eq!(other.unwrap(), "other");
    assert_eq!(futures_util::future::try_join_all(answers).await.unwrap(), bodies);
    let of_lane = |event: &InboundEvent| match event {
        InboundEvent::Request(_, Lane::Ingest, _, body) => Some(body.clone()),
        _ => None,
    };
    assert_eq!(b.inbound.events.lock().iter().filter_map(of_lane).collect::<Vec<_>>(), bodies);
}
