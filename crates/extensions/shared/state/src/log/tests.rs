use std::sync::Arc;

use super::*;
use crate::{
    change::{Change, ChangeRequest, KeyRule, Limits, Operation},
    records::Records,
};

struct Node {
    id: NodeId,
    epochs: EpochClock,
    log: Log<Records>,
    replies: Vec<Result<u64, crate::Refusal>>,
}

/// Nodes that exchange messages without delay.
struct Nodes {
    nodes: Vec<Node>,
    now: Instant,
    last_number: u64,
}

fn id(name: &str) -> NodeId {
    NodeId::new(name, 1)
}

/// The nodes of a topic as one of them sees them. The second name is the backup.
fn placement(local: &str, names: &[&str]) -> Placement {
    let others = names.iter().filter(|name| **name != local).map(|name| id(name)).collect();
    Placement { leader: id(names[0]), backups: names.get(1).map(|name| id(name)).into_iter().collect(), others }
}

fn change(json: &str) -> Change {
    let request = ChangeRequest::read(json.as_bytes()).unwrap();
    let operation = |(key, action)| Operation { key, action, rule: KeyRule::default() };
    Change {
        operations: request.operations.into_iter().map(operation).collect(),
        conditions: request.conditions,
        epoch: request.epoch,
        writer: None,
        limits: Limits { record_bytes: 1_000, records: 1_000, bytes: 1_000_000 },
    }
}

impl Nodes {
    fn new(names: &[&str]) -> Self {
        let now = Instant::now();
        let node = |name: &&str| {
            let epochs = EpochClock::new(&id(name));
            let log = Log::new(id(name), placement(name, names), Clock { now_us: 1, now, epochs: &epochs });
            Node { id: id(name), epochs, log, replies: Vec::new() }
        };
        let mut nodes = Self { nodes: names.iter().map(node).collect(), now, last_number: 0 };
        nodes.exchange();
        nodes
    }

    fn with<R>(&mut self, node: usize, act: impl FnOnce(&mut Log<Records>, Clock<'_>) -> R) -> R {
        let Node { log, epochs, .. } = &mut self.nodes[node];
        act(log, Clock { now_us: 1, now: self.now, epochs })
    }

    fn submit(&mut self, node: usize, json: &str) {
        self.last_number += 1;
        let submission = Submission { id: ChangeId(self.last_number.into()), change: Arc::new(change(json)) };
        let ticket = Ticket(self.last_number);
        assert!(self.with(node, |log, clock| log.submit(submission, ticket, clock)));
    }

    /// Delivers all messages until none is left. Nodes that disagree about the leader ask each other again and again.
    fn exchange(&mut self) {
        for _ in 0..100 {
            if !(0..self.nodes.len()).any(|node| self.deliver(node, |_| true)) {
                return;
            }
        }
    }

    /// Delivers the messages of one node, without the requests that are not taken. Returns whether there were any.
    fn deliver(&mut self, from: usize, is_taken: impl Fn(&Request<Records>) -> bool) -> bool {
        let outputs = self.nodes[from].log.take_outputs();
        let any = !outputs.is_empty();
        for output in outputs {
            match output {
                Output::Ask { node, number, request } if is_taken(&request) => {
                    let to = self.nodes.iter().position(|other| other.id == node).unwrap();
                    let (sender, ticket) = (self.nodes[from].id.clone(), Ticket((from as u64 + 1) << 32 | number));
                    self.with(to, |log, clock| log.request(&sender, request, ticket, clock));
                }
                Output::Answer(Ticket(ticket), answer) => {
                    let (to, number) = ((ticket >> 32) as usize - 1, ticket & u64::from(u32::MAX));
                    let sender = self.nodes[from].id.clone();
                    self.with(to, |log, clock| log.answered(&sender, number, answer, clock));
                }
                Output::Reply(_, result) => self.nodes[from].replies.push(result),
                Output::Ask { .. } | Output::Ready(_) => {}
            }
        }
        any
    }
}

#[test]
fn topic_is_forgotten_after_its_last_client() {
    let mut nodes = Nodes::new(&["leader", "backup", "other"]);
    nodes.with(2, |log, clock| log.set_clients(true, clock.now));
    nodes.exchange();
    nodes.submit(2, r#"{"put":{"a":1}}"#);
    nodes.exchange();
    nodes.submit(2, r#"{"drop":["a"]}"#);
    nodes.exchange();
    assert!((0..3).all(|node| !nodes.with(node, |log, _| log.is_removable()) || node == 1));
    nodes.with(2, |log, clock| log.set_clients(false, clock.now));
    nodes.now += Duration::from_secs(61);
    (0..3).for_each(|node| nodes.with(node, |log, clock| log.refresh(clock)));
    nodes.exchange();
    assert!((0..3).all(|node| nodes.with(node, |log, _| log.is_removable())));
}

#[test]
fn topic_that_nobody_has_changed_does_not_delay_the_end_of_its_leader() {
    let mut nodes = Nodes::new(&["first", "second"]);
    for (node, name) in ["first", "second"].into_iter().enumerate() {
        nodes.with(node, |log, clock| log.place(placement(name, &["second", "first"]), clock));
    }
    nodes.exchange();
    assert!(nodes.with(0, |log, _| log.is_handed_over()));
}

#[test]
fn client_finds_its_change_after_the_reply() {
    let mut nodes = Nodes::new(&["leader", "backup", "other"]);
    nodes.with(2, |log, clock| log.set_clients(true, clock.now));
    nodes.exchange();
    nodes.submit(2, r#"{"put":{"a":1}}"#);
    nodes.deliver(2, |_| true);
    // The update for the backup arrives, and the one for the other node is delayed.
    let outputs = nodes.nodes[0].log.take_outputs();
    let (late, early): (Vec<_>, Vec<_>) =
        outputs.into_iter().partition(|output| matches!(output, Output::Ask { node, .. } if *node == id("other")));
    nodes.nodes[0].log.outputs = early;
    nodes.exchange();
    assert_eq!((nodes.nodes[2].replies.len(), nodes.with(2, |log, _| log.content().len())), (0, 0));
    nodes.nodes[0].log.outputs = late;
    nodes.exchange();
    assert_eq!((nodes.with(2, |log, _| log.content().len()), &*nodes.nodes[2].replies), (1, &[Ok(1)][..]));
}

#[test]
fn gathered_changes_leave_together_and_are_confirmed_after_the_backup_has_them() {
    let mut nodes = Nodes::new(&["leader", "backup", "other"]);
    (0..3).for_each(|node| nodes.with(node, |log, _| log.set_gathering(true)));
    // Joins do not wait.
    nodes.with(2, |log, clock| log.set_clients(true, clock.now));
    nodes.exchange();
    assert!(nodes.nodes[2].log.is_handed_over());
    let lengths = |nodes: &Nodes| [0, 1, 2].map(|node| nodes.nodes[node].log.content().len());
    let gathered = |nodes: &Nodes| [0, 1, 2].map(|node| nodes.nodes[node].log.has_gathered());
    nodes.submit(2, r#"{"put":{"a":1}}"#);
    nodes.submit(2, r#"{"put":{"b":1}}"#);
    nodes.exchange();
    assert_eq!((lengths(&nodes), gathered(&nodes)), ([0, 0, 0], [false, false, true]));
    nodes.nodes[2].log.send_gathered();
    assert_eq!(nodes.nodes[2].log.outputs.len(), 1);
    nodes.exchange();
    assert_eq!((lengths(&nodes), gathered(&nodes)), ([2, 0, 0], [true, false, false]));
    assert!(nodes.nodes[2].replies.is_empty());
    nodes.nodes[0].log.send_gathered();
    assert_eq!(nodes.nodes[0].log.outputs.len(), 2);
    nodes.exchange();
    assert_eq!((lengths(&nodes), gathered(&nodes)), ([2, 2, 2], [false; 3]));
    assert_eq!(nodes.nodes[2].replies, [Ok(1), Ok(2)]);
}

#[test]
fn leader_without_other_nodes_gathers_nothing() {
    let mut nodes = Nodes::new(&["leader"]);
    nodes.nodes[0].log.set_gathering(true);
    nodes.submit(0, r#"{"put":{"a":1}}"#);
    nodes.exchange();
    assert!(!nodes.nodes[0].log.has_gathered());
    assert_eq!(nodes.nodes[0].replies, [Ok(1)]);
}

#[test]
fn change_is_confirmed_when_a_backup_returns_with_it() {
    let mut nodes = Nodes::new(&["leader", "backup"]);
    nodes.submit(0, r#"{"put":{"a":1}}"#);
    nodes.deliver(0, |_| true);
    // The backup has the change, and its response is lost with the link.
    drop(nodes.nodes[1].log.take_outputs());
    nodes.with(0, |log, clock| log.place(placement("leader", &["leader"]), clock));
    nodes.nodes[0].replies.clear();
    nodes.submit(0, r#"{"put":{"b":1}}"#);
    nodes.with(0, |log, clock| log.place(placement("leader", &["leader", "backup"]), clock));
    nodes.exchange();
    assert_eq!(nodes.nodes[0].replies, [Ok(1), Ok(2)]);
}

#[test]
fn next_leader_waits_until_the_former_one_takes_no_more_changes() {
    let mut nodes = Nodes::new(&["old", "new"]);
    nodes.submit(0, r#"{"put":{"a":1},"if":{"a":0}}"#);
    nodes.exchange();
    nodes.with(1, |log, clock| log.place(placement("new", &["new", "old"]), clock));
    nodes.submit(1, r#"{"put":{"b":1},"if":{"b":0}}"#);
    nodes.exchange();
    nodes.submit(0, r#"{"put":{"b":2},"if":{"b":0}}"#);
    nodes.exchange();
    assert!(nodes.with(1, |log, _| log.is_reading_copies()));
    nodes.with(0, |log, clock| log.place(placement("old", &["new", "old"]), clock));
    nodes.exchange();
    let accepted = nodes.nodes.iter().map(|node| node.replies.iter().filter(|reply| reply.is_ok()).count());
    assert_eq!((accepted.sum::<usize>(), nodes.with(1, |log, _| log.content().len())), (2, 2));
}

#[test]
fn nodes_that_disagree_about_the_leader_continue_after_a_while() {
    let mut nodes = Nodes::new(&["one", "other"]);
    nodes.submit(0, r#"{"put":{"a":1}}"#);
    nodes.exchange();
    nodes.with(1, |log, clock| log.place(placement("other", &["other", "one"]), clock));
    nodes.submit(1, r#"{"put":{"b":1}}"#);
    nodes.exchange();
    assert!(!nodes.with(0, |log, clock| log.has_late_successor(clock.now)));
    nodes.now += Duration::from_secs(2);
    assert!(nodes.with(0, |log, clock| log.has_late_successor(clock.now)));
    nodes.with(0, |log, clock| log.answer_late_successors(clock.now));
    nodes.exchange();
    assert_eq!(nodes.with(1, |log, _| (log.is_reading_copies(), log.content().len())), (false, 2));
}

#[test]
fn paused_leader_reads_the_changes_of_its_successor_first() {
    let mut nodes = Nodes::new(&["paused", "next"]);
    nodes.submit(0, r#"{"put":{"a":1}}"#);
    nodes.exchange();
    nodes.with(1, |log, clock| log.place(placement("next", &["next"]), clock));
    nodes.submit(1, r#"{"put":{"b":1},"if":{"b":0}}"#);
    nodes.exchange();
    nodes.with(0, |log, clock| log.resumed(clock));
    nodes.submit(0, r#"{"put":{"b":2},"if":{"b":0}}"#);
    nodes.with(1, |log, clock| log.place(placement("next", &["paused", "next"]), clock));
    nodes.exchange();
    assert_eq!((nodes.nodes[0].replies.len(), nodes.nodes[0].replies[1].is_ok()), (2, false));
}

#[test]
fn change_that_is_answered_after_a_pause_keeps_its_position() {
    let mut nodes = Nodes::new(&["paused", "next"]);
    nodes.submit(0, r#"{"put":{"a":1}}"#);
    nodes.exchange();
    // The backup gets the second change, and the pause begins before its response and the third change.
    nodes.submit(0, r#"{"put":{"a":2}}"#);
    nodes.deliver(0, |_| true);
    drop(nodes.nodes[1].log.take_outputs());
    nodes.submit(0, r#"{"put":{"b":1}}"#);
    nodes.with(1, |log, clock| log.place(placement("next", &["next"]), clock));
    nodes.submit(1, r#"{"put":{"a":3}}"#);
    nodes.submit(1, r#"{"put":{"a":4}}"#);
    nodes.with(0, |log, clock| log.resumed(clock));
    nodes.with(1, |log, clock| log.place(placement("next", &["paused", "next"]), clock));
    nodes.exchange();
    assert_eq!(nodes.nodes[0].replies, [Ok(1), Ok(2), Ok(6)]);
    nodes.submit(0, r#"{"put":{"a":3},"if":{"a":2}}"#);
    nodes.exchange();
    assert!(nodes.nodes[0].replies[3].is_err());
}

#[test]
fn position_of_a_lost_change_is_a_conflict() {
    let mut nodes = Nodes::new(&["leader", "backup"]);
    nodes.submit(0, r#"{"put":{"a":1}}"#);
    nodes.exchange();
    let epoch = nodes.with(0, |log, _| log.position().epoch.tag().to_string());
    // The client has seen this change, and the backup has not.
    nodes.submit(0, r#"{"put":{"a":2}}"#);
    nodes.with(1, |log, clock| log.place(placement("backup", &["backup"]), clock));
    nodes.submit(1, r#"{"put":{"a":3}}"#);
    nodes.submit(1, &format!(r#"{{"put":{{"a":4}},"if":{{"a":2}},"epoch":"{epoch}"}}"#));
    nodes.submit(1, &format!(r#"{{"put":{{"b":4}},"if":{{"b":1}},"epoch":"{epoch}"}}"#));
    nodes.deliver(1, |_| true);
    let accepted: Vec<_> = nodes.nodes[1].replies.iter().map(Result::is_ok).collect();
    assert_eq!(accepted, [true, false, true]);
}

#[test]
fn changes_that_nobody_waits_for_do_not_pile_up_behind_a_silent_backup() {
    let mut nodes = Nodes::new(&["leader", "backup", "other"]);
    nodes.submit(0, r#"{"put":{"a":1}}"#);
    nodes.nodes[0].log.cancel(Ticket(1));
    nodes.submit(2, r#"{"put":{"b":1}}"#);
    for _ in 0..5 {
        nodes.deliver(2, |_| true);
        nodes.with(2, |log, clock| log.failed(&id("leader"), log.last_request, clock));
    }
    assert!(matches!(&nodes.nodes[0].log.role, Role::Leader(leader) if leader.waiting() == 1));
}

#[test]
fn cancelled_join_gets_no_answer() {
    let mut nodes = Nodes::new(&["leader", "backup"]);
    for node in 0..2 {
        nodes.with(node, |log, clock| {
            log.resumed(clock);
            log.wait_until_ready(Ticket(1));
            log.wait_until_ready(Ticket(2));
            log.cancel_joins(|ticket| ticket == Ticket(1));
        });
    }
    assert!(matches!(&nodes.nodes[0].log.role, Role::Leader(leader) if leader.waiting() == 1));
    assert!(matches!(&nodes.nodes[1].log.role, Role::Follower(following) if following.joins == [Ticket(2)]));
}

#[test]
fn conflict_is_unclear_only_while_an_earlier_attempt_is_possible() {
    let mut before = Nodes::new(&["leader"]);
    before.submit(0, r#"{"put":{"a":1}}"#);
    before.submit(0, r#"{"put":{"a":2}}"#);
    // Version 0.3.0 saves no ids.
    let saved = Update { recent: Vec::new(), ..before.nodes[0].log.everything() };
    let mut nodes = Nodes::new(&["leader"]);
    nodes.with(0, |log, clock| log.restore(saved, clock));
    nodes.submit(0, r#"{"put":{"a":3}}"#);
    let is_unknown = |id: ChangeId, seen: u64, now_us: i64| {
        let change = Arc::new(change(&format!(r#"{{"put":{{"a":4}},"if":{{"a":{seen}}}}}"#)));
        let conflict = crate::Refusal::Conflict { key: "a".into(), record: None, seq: 3 };
        nodes.nodes[0].log.is_outcome_unknown(&Submission { id, change }, &conflict, now_us)
    };
    assert!(is_unknown(ChangeId::of_client(9), 1, 10));
    assert!(!is_unknown(ChangeId::of_client(9), 2, 10), "the node has the ids of all later changes");
    assert!(!is_unknown(ChangeId::of_client(9), 1, 61_000_000), "nobody repeats a change after a minute");
    assert!(!is_unknown(ChangeId::of_node(9), 1, 10), "a change without a name was sent once");
}
