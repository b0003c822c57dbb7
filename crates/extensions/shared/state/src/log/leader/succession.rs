//! One leader replaces another, because nodes have joined, left, failed or returned.

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

use tickwire_faults::{Mutation, mutated};
use tickwire_pubsub::NodeId;

use super::{Leader, Parked, Unconfirmed, Waiting};
use crate::{
    fold::Fold,
    log::{
        Clock, Log, Role,
        follower::Following,
        message::{Answer, Output, Placement, Request, Ticket, Update},
    },
    mutation::StateMutation,
    numbering::Numbering,
};

/// How long a new leader tries to read the copy of a node that does not answer. Membership usually decides sooner that
/// the node is gone.
const READING_MAX: Duration = Duration::from_secs(8);

/// How long a leader makes a would-be successor wait. It usually learns much sooner that it has been replaced.
const SUCCESSOR_WAITS_MAX: Duration = Duration::from_secs(2);

/// A request for the copy of another node.
#[derive(Debug)]
pub(super) struct Reading {
    pub(super) number: u64,
    pub(super) since: Instant,
}

/// A node that wants to become the leader.
#[derive(Debug)]
pub(super) struct Successor {
    node: NodeId,
    known: Numbering,
    ticket: Ticket,
    since: Instant,
}

impl Successor {
    fn is_late(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.since) >= SUCCESSOR_WAITS_MAX
    }
}

impl<F: Fold> Log<F> {
    /// Becomes the leader. Other nodes may have later changes.
    pub(in crate::log) fn take_over(&mut self, clock: Clock<'_>) {
        let Role::Follower(following) = std::mem::replace(&mut self.role, Role::Leader(Leader::default())) else {
            return;
        };
        let Following { queue, joins, mut replies, .. } = following;
        if mutated(StateMutation::ReplyBeforeReading) {
            self.outputs.extend(replies.drain(..).map(|(ticket, result)| Output::Reply(ticket, result)));
        }
        // The former leader has answered these, and its changes are in the copies of other nodes.
        let replies = replies.into_iter().map(|(ticket, result)| Parked::Reply(ticket, result));
        let changes = queue.into_iter().map(|(submission, ticket)| Parked::Change(submission, ticket));
        let parked = replies.chain(changes).chain(joins.into_iter().map(Parked::Join)).collect();
        let others = if mutated(Mutation::CopiesUnread) { Vec::new() } else { self.placement.others.clone() };
        let reading = self.read_copies(others, clock);
        self.role = Role::Leader(Leader { reading, parked, kept: self.numbering.last, ..Leader::default() });
        self.settle(clock);
    }

    fn read_copies(&mut self, nodes: Vec<NodeId>, clock: Clock<'_>) -> BTreeMap<NodeId, Reading> {
        let read = |node: NodeId| {
            let number = self.ask_for_copy(&node, clock);
            (node, Reading { number, since: clock.now })
        };
        nodes.into_iter().map(read).collect()
    }

    /// Asks a node for its copy. A node sends none if the request shows that the leader already has its content. So a
    /// leader that lacks change ids claims to have nothing.
    fn ask_for_copy(&mut self, node: &NodeId, clock: Clock<'_>) -> u64 {
        let lacks_ids = self.recent.has_gap_after(0, clock.now_us);
        let known = if lacks_ids { Numbering::default() } else { self.numbering.clone() };
        self.ask(node, Request::Read(known))
    }

    /// Handles the response of the shared database, which a new leader asks like a node.
    ///
    /// The stored content is considered last, and only if no node's copy includes it. It is the worse source, because
    /// it has fewer change ids and no dropped records, and can have late rows of a former leader.
    pub fn answered_by_store(&mut self, store: &NodeId, number: u64, saved: Option<Update<F>>, clock: Clock<'_>) {
        let Role::Leader(leader) = &mut self.role else { return };
        if leader.reading.get(store).is_none_or(|reading| reading.number != number) {
            return;
        }
        leader.saved = saved.map(|saved| Box::new(saved.restored()));
        if let Some(saved) = leader.saved.take_if(|_| mutated(StateMutation::StoreBeforeNodes)) {
            self.absorb(*saved, clock);
        }
        self.used_at = clock.now;
        self.leave_out(store, number, clock);
    }

    /// Nodes have joined or left, and this node is still the leader. The new ones may have been the leader before, or
    /// on the other side of a network partition.
    pub(in crate::log) fn nodes_changed(&mut self, before: &Placement, clock: Clock<'_>) {
        let new = self.placement.others.iter().filter(|node| !before.others.contains(node));
        let new: Vec<_> = new.cloned().collect();
        let reading = self.read_copies(new, clock);
        let Role::Leader(leader) = &mut self.role else { return };
        leader.newcomers.extend(reading.keys().cloned());
        leader.reading.extend(reading);
        let others = &self.placement.others;
        leader.newcomers.retain(|node| others.contains(node));
        leader.reading.retain(|node, _| others.contains(node));
        // Keep the followers that only seemed to be away, because they still expect all updates. Forget those that have
        // restarted.
        let is_replaced = |node: &NodeId| others.iter().any(|other| other.name == node.name && other != node);
        leader.followers.retain(|node, _| !is_replaced(node));
        self.settle(clock);
        self.confirm();
    }

    /// Steps down for another leader, and resends it the changes that the backups may not have.
    pub(in crate::log) fn resign(&mut self) {
        let Role::Leader(leader) = std::mem::replace(&mut self.role, Role::Follower(Following::default())) else {
            return;
        };
        let mut queue = VecDeque::new();
        let mut joins = Vec::new();
        let mut replies = Vec::new();
        let mut later = |ticket| self.outputs.push(Output::Answer(ticket, Answer::NotNow));
        for Unconfirmed { waiting, .. } in leader.unconfirmed {
            match waiting {
                Waiting::Client { submission, ticket, .. } => queue.push_back((submission, ticket)),
                Waiting::Node { ticket, .. } => later(ticket),
            }
        }
        for parked in leader.parked {
            match parked {
                Parked::Join(ticket) => joins.push(ticket),
                Parked::Change(submission, ticket) => queue.push_back((submission, ticket)),
                Parked::Reply(ticket, result) => replies.push((ticket, result)),
                Parked::Changes { ticket, .. } | Parked::Follow { ticket, .. } => later(ticket),
            }
        }
        leader.followers.into_values().filter_map(|follower| follower.follow).for_each(later);
        leader.successors.into_iter().for_each(|successor| self.answer_successor(&successor));
        self.role = Role::Follower(Following::new(queue, joins, replies));
        self.follow_new_leader();
    }

    /// Answers another node that wants to become the leader, or keeps its request until this node has stopped taking
    /// changes. Otherwise, both could accept changes that contradict each other.
    pub(in crate::log) fn add_successor(&mut self, node: &NodeId, known: Numbering, ticket: Ticket, clock: Clock<'_>) {
        let mut successor = Successor { node: node.clone(), known, ticket, since: clock.now };
        let Role::Leader(leader) = &mut self.role else { return self.answer_successor(&successor) };
        if let Some(index) = leader.successors.iter().position(|waiting| waiting.node == *node) {
            let before = leader.successors.swap_remove(index);
            self.outputs.push(Output::Answer(before.ticket, Answer::NotNow));
            successor.since = before.since;
        }
        leader.successors.push(successor);
    }

    /// Whether another leader has waited too long.
    #[must_use]
    pub fn has_late_successor(&self, now: Instant) -> bool {
        matches!(&self.role, Role::Leader(leader) if leader.successors.iter().any(|successor| successor.is_late(now)))
    }

    /// Answers other leaders that have waited too long. The nodes disagree about the leader for longer than usual, as
    /// on two sides of a network partition.
    pub fn answer_late_successors(&mut self, now: Instant) {
        let Role::Leader(leader) = &mut self.role else { return };
        let late: Vec<_> = leader.successors.extract_if(.., |successor| successor.is_late(now)).collect();
        late.iter().for_each(|successor| self.answer_successor(successor));
    }

    fn answer_successor(&mut self, Successor { known, ticket, .. }: &Successor) {
        let copy = (!known.includes(self.numbering.last)).then(|| Box::new(self.everything()));
        let answer = self.have(copy);
        self.outputs.push(Output::Answer(*ticket, answer));
    }

    /// This node did not run for a while. If another one has become the leader, it has later changes.
    pub(in crate::log) fn read_again(&mut self, clock: Clock<'_>) {
        let reading = self.read_copies(self.placement.others.clone(), clock);
        if let Role::Leader(leader) = &mut self.role {
            leader.reading = reading;
        }
    }

    /// A node that was asked for its copy has not answered.
    pub(super) fn read_once_more(&mut self, node: &NodeId, clock: Clock<'_>) {
        let Role::Leader(leader) = &self.role else { return };
        let Some(&Reading { number, since }) = leader.reading.get(node) else { return };
        if clock.now.saturating_duration_since(since) >= READING_MAX {
            return self.leave_out(node, number, clock);
        }
        let number = self.ask_for_copy(node, clock);
        if let Role::Leader(leader) = &mut self.role {
            leader.reading.insert(node.clone(), Reading { number, since });
        }
    }

    /// Continues without the copy of a node that was asked for it. The node can offer it later.
    pub fn leave_out(&mut self, node: &NodeId, number: u64, clock: Clock<'_>) {
        if let Role::Leader(leader) = &mut self.role
            && leader.reading.get(node).is_some_and(|reading| reading.number == number)
        {
            leader.reading.remove(node);
            self.settle(clock);
        }
    }

    /// Withdraws all changes that have no reply yet, so that they are applied again on top of another leader's content.
    fn take_unconfirmed(&mut self) {
        let Role::Leader(leader) = &mut self.role else { return };
        self.recent.forget_after(leader.kept.seq);
        for Unconfirmed { waiting, .. } in std::mem::take(&mut leader.unconfirmed) {
            match waiting {
                Waiting::Client { submission, ticket, .. } => leader.park(Parked::Change(submission, ticket)),
                Waiting::Node { ticket, .. } => self.outputs.push(Output::Answer(ticket, Answer::NotNow)),
            }
        }
    }

    /// Adds the copy of another node.
    pub(in crate::log) fn absorb(&mut self, copy: Update<F>, clock: Clock<'_>) {
        let theirs = copy.numbering();
        clock.epochs.observe(copy.last.epoch);
        if self.numbering.includes(copy.last) {
            return self.take_older_ids(&copy);
        }
        self.has_new_copy = true;
        if theirs.includes(self.numbering.last) {
            self.take_ids(&copy, Some(copy.last.seq));
            self.content.receive(copy.part, true, copy.last.seq, clock.now);
            self.numbering = theirs;
        } else {
            self.open_epoch(clock);
            let seq = copy.last.seq.max(self.numbering.last.seq) + 1;
            let gap = copy.gap().unwrap_or_default();
            if matches!(&self.role, Role::Leader(leader) if theirs.includes(leader.kept)) {
                self.take_unconfirmed();
                self.withdrawn_at = seq;
                self.content.replace(copy.part, seq, clock.now);
            } else if !mutated(Mutation::SplitUnmerged) {
                self.content.merge(copy.part, seq, clock.now);
            }
            self.numbering.merge(&theirs, seq);
            self.recent.add_gap(gap, 0);
            self.recent.add_all(&copy.recent, Some(seq), copy.last_at_us);
        }
        (self.last_at_us, self.used_at) = (self.last_at_us.max(copy.last_at_us), clock.now);
        if let Role::Leader(leader) = &mut self.role {
            leader.kept = self.numbering.last;
        }
        self.settle(clock);
    }
}
