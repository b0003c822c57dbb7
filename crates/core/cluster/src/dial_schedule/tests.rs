use tickwire_pubsub::{MemberState, NodeId};

use super::*;

fn address(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

fn node_info(name: &str, port: u16) -> NodeInfo {
    let node = NodeId::new(name, 1);
    NodeInfo { node, address: address(port), zone: "".into(), version: String::new(), state: MemberState::Ready }
}

#[test]
fn new_address_is_dialled_at_once_and_a_failed_one_after_a_pause() {
    let (mut schedule, now) = (DialSchedule::default(), Instant::now());
    schedule.add(now, [address(1), address(2)]);
    assert_eq!(schedule.due(now), [address(1), address(2)]);
    assert!(schedule.due(now + RETENTION).is_empty(), "one attempt at a time");
    schedule.dial_ended(now, address(1), &DialOutcome::Failed, 1.0);
    schedule.add(now, [address(1)]);
    assert_eq!(schedule.next_dial(), Some(now + BACKOFF.first * 2));
    assert_eq!(schedule.due(now + BACKOFF.first * 2), [address(1)]);
}

/// Pauses grow to one second, and to ten seconds after many failures. Randomness spreads the attempts of different nodes.
#[test]
fn pauses_grow_up_to_a_limit() {
    let (mut schedule, mut now) = (DialSchedule::default(), Instant::now());
    schedule.add(now, [address(1)]);
    let mut pauses = Vec::new();
    for failure in 0..40 {
        assert_eq!(schedule.due(now), [address(1)]);
        schedule.dial_ended(now, address(1), &DialOutcome::PortClosed, f64::from(failure % 2));
        let next = schedule.next_dial().unwrap();
        pauses.push(next - now);
        now = next;
    }
    assert_eq!(pauses[..2], [BACKOFF.first, BACKOFF.first * 4]);
    assert!(pauses[..30].iter().all(|pause| *pause <= BACKOFF.cap));
    assert!(pauses[30..].iter().all(|pause| *pause >= LONG_PAUSE / 2));
    schedule.dial_now(now, address(1));
    assert_eq!(schedule.due(now), [address(1)], "a node that comes back is dialled at once");
}

#[test]
fn linked_node_is_not_dialled_at_any_of_its_addresses() {
    let (mut schedule, now) = (DialSchedule::default(), Instant::now());
    schedule.add(now, [address(1), address(2)]);
    assert_eq!(schedule.due(now).len(), 2);
    schedule.linked(now, &node_info("a", 1));
    assert_eq!(schedule.awaited_contact(), Some(Contact::Silent));
    schedule.dial_ended(now, address(2), &DialOutcome::AlreadyLinked(NodeId::new("a", 1)), 1.0);
    schedule.dial_ended(now, address(1), &DialOutcome::Linked(NodeId::new("a", 1)), 1.0);
    assert_eq!(schedule.awaited_contact(), None);
    assert_eq!(schedule.next_dial(), None);
    schedule.unlinked(now, &node_info("a", 1), false);
    assert_eq!(schedule.due(now), [address(1), address(2)]);
}

#[test]
fn start_waits_for_answering_nodes_but_not_for_unreachable_ones() {
    let (mut schedule, now) = (DialSchedule::default(), Instant::now());
    assert_eq!(schedule.awaited_contact(), None);
    schedule.add(now, [address(1), address(2), address(3)]);
    schedule.due(now);
    schedule.dial_ended(now, address(1), &DialOutcome::PortClosed, 1.0);
    schedule.dial_ended(now, address(3), &DialOutcome::Failed, 1.0);
    schedule.port_open(address(2));
    schedule.dial_ended(now, address(2), &DialOutcome::Failed, 1.0);
    assert_eq!(schedule.awaited_contact(), Some(Contact::OpenPort), "the node may be slow");
    for _ in 0..10 {
        schedule.dial_ended(now, address(2), &DialOutcome::AlreadyLinked(NodeId::new("a", 1)), 1.0);
    }
    assert_eq!(schedule.awaited_contact(), Some(Contact::Node), "the node is about to open the link");
    schedule.linked(now, &node_info("a", 2));
    assert_eq!(schedule.awaited_contact(), None);
}

#[test]
fn links_that_keep_breaking_are_opened_less_and_less_often() {
    let mut schedule = DialSchedule::default();
    let mut now = Instant::now();
    let mut pause_after_link = |lasted| {
        schedule.linked(now, &node_info("a", 1));
        let ended = now + lasted;
        schedule.unlinked(ended, &node_info("a", 1), false);
        now = schedule.next_dial().unwrap();
        now - ended
    };
    let pauses: Vec<_> = (0..40).map(|_| pause_after_link(Duration::ZERO)).collect();
    assert!(pauses.is_sorted(), "{pauses:?}");
    assert_eq!([pauses[0], pauses[10], pauses[39]], [Duration::ZERO, BACKOFF.cap, LONG_PAUSE]);
    assert_eq!(pause_after_link(SHORT_LINK), Duration::ZERO);
}

#[test]
fn few_listed_addresses_that_no_node_advertises_are_dialled_again() {
    let outcomes = [DialOutcome::ThisNode, DialOutcome::AlreadyLinked(NodeId::new("a", 1))];
    for (outcome, (listed, is_dialled)) in outcomes.iter().flat_map(|it| [(it, (1, true)), (it, (5, false))]) {
        let mut schedule = DialSchedule::default();
        let now = Instant::now();
        let addresses: Vec<_> = (1..=listed).map(address).collect();
        schedule.linked(now, &node_info("a", 100));
        schedule.listed(now, &addresses, |_| false);
        schedule.due(now);
        schedule.dial_ended(now, address(1), outcome, 1.0);
        assert_eq!(schedule.due(now + BACKOFF.cap) == [address(1)], is_dialled, "{outcome:?} {listed}");
    }
}

#[test]
fn unused_address_expires() {
    let (mut schedule, now) = (DialSchedule::default(), Instant::now());
    schedule.add(now, [address(1), address(2)]);
    schedule.linked(now, &node_info("a", 2));
    schedule.expire(now + RETENTION);
    assert_eq!(schedule.targets.keys().copied().collect::<Vec<_>>(), [address(2)]);
}
