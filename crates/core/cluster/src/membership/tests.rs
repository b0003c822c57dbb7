use std::fmt::Write as _;

use proptest::prelude::*;

use super::*;

fn id(name: &str) -> NodeId {
    let (name, incarnation) = name.split_once('#').unwrap_or((name, "1"));
    NodeId::new(name, incarnation.parse().unwrap())
}

fn address(name: &str) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, name.as_bytes()[0]], 4100))
}

fn node_info(name: &str, state: MemberState) -> NodeInfo {
    NodeInfo { node: id(name), address: address(name), zone: "".into(), version: String::new(), state }
}

fn gossip_member(name: &str) -> GossipMember {
    let NodeInfo { node, address, zone, version, state, .. } = node_info(name, MemberState::Ready);
    GossipMember { node, address, zone, version, state }
}

fn nodes(names: &[&str]) -> Vec<NodeId> {
    names.iter().map(|name| id(name)).collect()
}

/// An event and the node that it is about.
enum Step {
    Linked(&'static str),
    /// Linked, but not ready yet.
    Joining(&'static str),
    /// It has authenticated itself, but got no link.
    Seen(&'static str),
    Unlinked(&'static str),
    /// It reports all its links.
    Reports(&'static str, &'static [&'static str]),
    /// A peer reports a link to this node, which is not known here yet.
    Indirect(&'static str),
    PortClosed(&'static str),
    Left(&'static str),
    Gossip(&'static [&'static str]),
}

/// The membership of a node "m" after these events.
fn after(steps: &[Step]) -> Membership {
    let now = Instant::now();
    let mut membership = Membership::new(node_info("m", MemberState::Ready));
    for step in steps {
        match step {
            Step::Linked(name) => drop(membership.linked(now, &node_info(name, MemberState::Ready))),
            Step::Joining(name) => drop(membership.linked(now, &node_info(name, MemberState::Joining))),
            Step::Seen(name) => membership.node_seen(now, &node_info(name, MemberState::Ready)),
            Step::Unlinked(name) => membership.unlinked(now, &id(name)),
            Step::Reports(name, links) => membership.links_reported(now, &id(name), true, nodes(links), &[]),
            Step::Indirect(name) => drop(membership.add_indirect(now, &id(name), address(name))),
            Step::PortClosed(name) => membership.port_closed(now, address(name)),
            Step::Left(name) => membership.left(now, &id(name)),
            Step::Gossip(names) => {
                membership.gossip_changed(now, &names.iter().map(|name| gossip_member(name)).collect::<Vec<_>>());
            }
        }
    }
    membership
}

/// The nodes that are alive for "m". Later incarnations have a number, and nodes without a link are in brackets.
fn alive(membership: &Membership) -> String {
    let mut seen = String::new();
    for member in membership.view().members().iter().filter(|member| &*member.node.name != "m") {
        let NodeId { name, incarnation } = &member.node;
        let number = if *incarnation > 1 { format!("#{incarnation}") } else { String::new() };
        let name = format!("{name}{number}");
        write!(seen, "{}", if member.linked { name } else { format!("({name})") }).unwrap();
    }
    seen
}

/// Each line is one rule.
#[test]
fn evidence_decides_which_nodes_are_alive() {
    use Step::*;
    let all: &[&str] = &["m", "a", "b", "c"];
    let cases: &[(&str, &[Step], &str)] = &[
        ("a linked node is alive", &[Linked("a"), Joining("b")], "ab"),
        ("a node that says goodbye is gone, even while linked", &[Linked("a"), Linked("b"), Left("a")], "b"),
        ("it is not linked again", &[Linked("a"), Left("a"), Unlinked("a"), Linked("a")], ""),
        ("its next incarnation is linked", &[Linked("a"), Left("a"), Unlinked("a"), Linked("a#2")], "a#2"),
        ("a restart replaces the old incarnation", &[Linked("a"), Unlinked("a"), Linked("a#2")], "a#2"),
        (
            "a second node with the name of a linked node is ignored",
            &[Linked("a"), Linked("a#2"), Seen("a#2"), Gossip(&["a#2"])],
            "a",
        ),
        ("an old incarnation is not linked after a newer one", &[Linked("a#2"), Unlinked("a#2"), Linked("a")], "(a#2)"),
        ("an old incarnation is dead once the new one is seen", &[Linked("a"), Unlinked("a"), Seen("a#2")], ""),
        (
            "an earlier incarnation is linked after the goodbye of a later one",
            &[Linked("a#2"), Left("a#2"), Unlinked("a#2"), Linked("a")],
            "a",
        ),
        ("and after its crash", &[Linked("a#2"), Unlinked("a#2"), PortClosed("a#2"), Linked("a")], "a"),
        (
            "and when a peer has linked it",
            &[Linked("b"), Linked("a#2"), Left("a#2"), Unlinked("a#2"), Indirect("a"), Reports("b", all)],
            "(a)b",
        ),
        (
            "late messages about the later one do not replace it",
            &[
                Linked("a#2"),
                Left("a#2"),
                Unlinked("a#2"),
                Linked("a"),
                Indirect("a#2"),
                Unlinked("a"),
                Gossip(&["a#2"]),
            ],
            "(a)",
        ),
        (
            "an incarnation that has said goodbye never returns",
            &[Linked("a"), Left("a"), Unlinked("a"), Linked("a#2"), Left("a#2"), Unlinked("a#2"), Linked("a")],
            "",
        ),
        ("a second handshake of a linked node changes nothing", &[Linked("a"), Seen("a")], "a"),
        ("without other peers, a broken link is no evidence", &[Linked("a"), Unlinked("a")], "(a)"),
        ("a closed port is evidence", &[Linked("a"), Unlinked("a"), PortClosed("a")], ""),
        ("a closed port is ignored while the link works", &[Linked("a"), PortClosed("a"), Unlinked("a")], "(a)"),
        ("a peer still has a link to the node", &[Linked("a"), Linked("b"), Reports("b", all), Unlinked("a")], "(a)b"),
        (
            "a link of a peer counts more than a closed port",
            &[Linked("a"), Linked("b"), Reports("b", all), Unlinked("a"), PortClosed("a")],
            "(a)b",
        ),
        (
            "the only other peer has lost its link too",
            &[Linked("a"), Linked("b"), Reports("b", all), Unlinked("a"), Reports("b", &["m", "c"])],
            "b",
        ),
        (
            "one of two peers still has a link",
            &[Linked("a"), Linked("b"), Linked("c"), Reports("c", all), Unlinked("a"), Reports("b", &["m"])],
            "(a)bc",
        ),
        ("the links of a joining peer are no evidence", &[Linked("a"), Joining("b"), Unlinked("a")], "(a)b"),
        (
            "the links of an unlinked peer are no evidence",
            &[Linked("a"), Reports("a", &["m"]), Linked("b"), Reports("b", all), Unlinked("b"), Unlinked("a")],
            "(a)",
        ),
        (
            "a dead node stays dead when the last peer is lost",
            &[Linked("a"), Linked("b"), Reports("b", &["m"]), Unlinked("a"), Unlinked("b")],
            "(b)",
        ),
        ("a peer without a report of its links is no evidence", &[Linked("a"), Linked("b"), Unlinked("a")], "(a)b"),
        ("a new link makes a dead node alive", &[Linked("a"), Unlinked("a"), PortClosed("a"), Linked("a")], "a"),
        (
            "so does a link of a peer",
            &[Linked("a"), Linked("b"), Unlinked("a"), PortClosed("a"), Reports("b", all)],
            "(a)b",
        ),
        ("gossip declares a node dead", &[Linked("a"), Gossip(&["a"]), Unlinked("a"), Gossip(&[])], ""),
        ("a link counts more than gossip", &[Linked("a"), Gossip(&["a"]), Gossip(&[])], "a"),
        ("gossip is no evidence about nodes that it never heard", &[Linked("a"), Unlinked("a"), Gossip(&[])], "(a)"),
        ("a node known from gossip alone is alive", &[Gossip(&["a"])], "(a)"),
        ("gossip does not make a dead node alive", &[Linked("a"), Unlinked("a"), PortClosed("a"), Gossip(&["a"])], ""),
        ("gossip about an old incarnation is ignored", &[Linked("a#2"), Gossip(&["a"])], "a#2"),
        ("gossip can report a restart first", &[Linked("a"), Unlinked("a"), Gossip(&["a#2"])], "(a#2)"),
        ("a node that a peer has linked is alive", &[Linked("b"), Indirect("a"), Reports("b", all)], "(a)b"),
        ("without a link of a peer it is not", &[Linked("b"), Indirect("a")], "b"),
        ("a report of a peer does not replace a link", &[Linked("a"), Indirect("a")], "a"),
        ("gossip confirms the report of a peer", &[Indirect("a"), Gossip(&["a"])], "(a)"),
        ("a node ignores reports about its own name", &[Indirect("m#2"), Gossip(&["m", "m#2"]), Linked("m#2")], ""),
    ];
    for (rule, steps, expected) in cases {
        assert_eq!(alive(&after(steps)), *expected, "{rule}");
    }
}

/// Calls `tick` every second, as a running node does.
fn tick_for(membership: &mut Membership, from: Instant, time: Duration) {
    (1..=time.as_secs()).for_each(|seconds| membership.tick(from + Duration::from_secs(seconds)));
}

/// After a pause, all links are broken and gossip is silent. If that counted as evidence, this node would take over the symbols of all
/// others.
#[test]
fn silence_after_a_pause_is_not_evidence() {
    let before_pause = || after(&[Step::Linked("a"), Step::Linked("b"), Step::Gossip(&["a", "b"])]);
    let resumed_at = Instant::now();
    let resume = |membership: &mut Membership| {
        membership.resumed(resumed_at);
        membership.unlinked(resumed_at, &id("a"));
        membership.gossip_changed(resumed_at, &[]);
        membership.unlinked(resumed_at, &id("b"));
    };
    let mut membership = before_pause();
    resume(&mut membership);
    assert_eq!(alive(&membership), "(a)(b)");
    membership.linked(resumed_at, &node_info("b", MemberState::Ready)).unwrap();
    assert_eq!(alive(&membership), "(a)b");
    membership.links_reported(resumed_at, &id("b"), true, nodes(&["m"]), &[]);
    assert_eq!(alive(&membership), "b", "b reports that it has no link to a");

    let mut membership = before_pause();
    resume(&mut membership);
    tick_for(&mut membership, resumed_at, RESUME_GRACE);
    assert_eq!(alive(&membership), "", "both nodes stay silent");
}

/// A firewall may block gossip, or a node may crash before gossip has heard it. Its symbols need a new owner in either case.
#[test]
fn unreachable_node_unknown_to_gossip_times_out() {
    use Step::*;
    let later = |steps, time| {
        let mut membership = after(steps);
        tick_for(&mut membership, Instant::now(), time);
        alive(&membership)
    };
    let [soon, late] = [UNHEARD_TIMEOUT / 2, UNHEARD_TIMEOUT * 2];
    assert_eq!(later(&[Linked("a"), Unlinked("a")], soon), "(a)");
    assert_eq!(later(&[Linked("a"), Unlinked("a")], late), "");
    assert_eq!(later(&[Linked("a"), Gossip(&["a"]), Unlinked("a")], late), "(a)");
    assert_eq!(later(&[Linked("a"), Linked("b"), Reports("b", &["a"]), Unlinked("a")], late), "(a)b");
}

#[test]
fn only_dead_nodes_expire() {
    let mut membership = after(&[Step::Linked("a"), Step::Linked("b"), Step::Left("a"), Step::Unlinked("a")]);
    membership.expire(Instant::now() + DEAD_RETENTION / 2);
    assert!(membership.linked(Instant::now(), &node_info("a", MemberState::Ready)).is_err());
    membership.expire(Instant::now() + DEAD_RETENTION * 2);
    assert_eq!(alive(&membership), "b");
    assert!(membership.linked(Instant::now(), &node_info("a", MemberState::Ready)).is_ok());
}

#[test]
fn latest_link_report_of_a_peer_counts() {
    let now = Instant::now();
    let mut membership =
        after(&[Step::Linked("a"), Step::Linked("b"), Step::Reports("b", &["a"]), Step::Unlinked("a")]);
    assert_eq!(alive(&membership), "(a)b");
    membership.links_reported(now, &id("b"), false, nodes(&["c"]), &nodes(&["a"]));
    assert_eq!(alive(&membership), "b");
    membership.links_reported(now, &id("b"), false, nodes(&["a"]), &[]);
    assert_eq!(alive(&membership), "(a)b");
}

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Five nodes that report their links to each other.
struct Cluster {
    nodes: Vec<Membership>,
    linked: [[bool; 5]; 5],
    now: Instant,
}

impl Cluster {
    fn new() -> Self {
        let nodes = NAMES.map(|name| Membership::new(node_info(name, MemberState::Ready))).into();
        Self { nodes, linked: [[false; 5]; 5], now: Instant::now() }
    }

    /// Opens or breaks a link. Both ends notice it, and report it to the nodes with which they are linked.
    fn set(&mut self, one: usize, other: usize, is_linked: bool) {
        if one == other || self.linked[one][other] == is_linked {
            return;
        }
        for (here, there) in [(one, other), (other, one)] {
            self.linked[here][there] = is_linked;
            if is_linked {
                self.nodes[here].linked(self.now, &node_info(NAMES[there], MemberState::Ready)).unwrap();
            } else {
                self.nodes[here].unlinked(self.now, &id(NAMES[there]));
            }
        }
        for here in [one, other] {
            for there in 0..5 {
                if self.linked[here][there] {
                    let links: Vec<_> =
                        (0..5).filter(|node| self.linked[here][*node]).map(|node| NAMES[node]).collect();
                    self.nodes[there].links_reported(self.now, &id(NAMES[here]), true, nodes(&links), &[]);
                }
            }
        }
    }

    fn sees(&self, node: usize) -> Vec<usize> {
        let view = self.nodes[node].view();
        (0..5).filter(|other| view.is_alive(&id(NAMES[*other]))).collect()
    }
}

proptest! {
    /// After any earlier changes, the links are set to those within some groups. Then each group with at least two nodes sees exactly
    /// itself.
    #[test]
    fn partitioned_groups_see_only_themselves_until_the_partition_heals(
        flaps in prop::collection::vec((0..5_usize, 0..5_usize, any::<bool>()), 0..60),
        groups in prop::array::uniform5(0..2_u8),
    ) {
        let mut cluster = Cluster::new();
        for (one, other) in (0..5).flat_map(|one| (0..one).map(move |other| (one, other))) {
            cluster.set(one, other, true);
        }
        for (one, other, is_linked) in flaps {
            cluster.set(one, other, is_linked);
        }
        for (one, other) in (0..5).flat_map(|one| (0..one).map(move |other| (one, other))) {
            cluster.set(one, other, groups[one] == groups[other]);
        }
        for node in 0..5 {
            let group: Vec<_> = (0..5).filter(|other| groups[*other] == groups[node]).collect();
            if group.len() > 1 {
                prop_assert_eq!(cluster.sees(node), group);
            }
        }
        for (one, other) in (0..5).flat_map(|one| (0..one).map(move |other| (one, other))) {
            cluster.set(one, other, true);
        }
        for node in 0..5 {
            prop_assert_eq!(cluster.sees(node), vec![0, 1, 2, 3, 4]);
        }
    }

    /// In any order of events, linked nodes are alive unless they have said goodbye, and earlier incarnations do not replace living ones.
    #[test]
    fn linked_nodes_are_alive(events in prop::collection::vec((0..7_u8, 0..3_usize, 1..4_u64), 0..80)) {
        let now = Instant::now();
        let mut membership = Membership::new(node_info("m", MemberState::Ready));
        let mut linked = BTreeSet::new();
        let mut gone = BTreeSet::new();
        for (what, name, incarnation) in events {
            let name = format!("{}#{incarnation}", NAMES[name]);
            let node = id(&name);
            match what {
                0..=2 => {
                    let is_later = |member: &Member| member.node.name == node.name && member.node > node;
                    let is_outdated = membership.view().members().iter().any(is_later);
                    if membership.linked(now, &node_info(&name, MemberState::Ready)).is_ok() {
                        prop_assert!(!is_outdated, "an old incarnation was linked");
                        prop_assert!(!gone.contains(&node), "a node was linked after its goodbye");
                        linked.retain(|other: &NodeId| other.name != node.name);
                        linked.insert(node);
                    }
                }
                3 => {
                    membership.unlinked(now, &node);
                    linked.remove(&node);
                }
                4 => {
                    membership.left(now, &node);
                    if linked.remove(&node) {
                        gone.insert(node);
                    }
                }
                5 => membership.port_closed(now, address(&name)),
                _ => membership.links_reported(now, &node, true, nodes(&["a", "b"]), &[]),
            }
            let view = membership.view();
            for node in &linked {
                prop_assert!(view.member(node).is_some_and(|member| member.linked), "{node:?} in {view:?}");
            }
            for node in &gone {
                prop_assert!(!view.is_alive(node), "{node:?} in {view:?}");
            }
        }
    }
}

#[test]
fn node_that_is_too_old_is_no_member_although_gossip_and_peers_know_it() {
    use Step::*;
    let now = Instant::now();
    let version = || "0.6.0".to_owned();
    let heard = [GossipMember { version: version(), ..gossip_member("o") }];
    let mut alone = after(&[]);
    alone.gossip_changed(now, &heard);
    let [mut gossiping, mut refusing] = [(); 2].map(|()| after(&[Linked("a"), Indirect("o"), Reports("a", &["o"])]));
    assert!(!refusing.has_all_links(), "the version is not known yet");
    gossiping.gossip_changed(now, &heard);
    refusing.node_seen(now, &NodeInfo { version: version(), ..node_info("o", MemberState::Ready) });
    for mut membership in [alone, gossiping, refusing] {
        membership.tick(now);
        assert!(!membership.view().is_alive(&id("o")) && membership.has_all_links());
        membership.linked(now, &node_info("o#2", MemberState::Ready)).unwrap();
        assert!(membership.view().is_alive(&id("o#2")), "it joins after its upgrade");
    }
}
