//! One home replaces another, because nodes have joined, left, failed or returned.

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, Instant},
};

use tickwire_faults::{Mutation, mutated};
use tickwire_pubsub::NodeId;

use super::{Home, Parked, Unconfirmed, Waiting};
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

/// How long a new home tries to read the copy of a node that does not answer. Membership usually decides sooner that the node is gone.
const READING_MAX: Duration = Duration::from_secs(8);

/// How long a home lets another one wait. Usually it learns much sooner that it is no longer the home.
const SUCCESSOR_WAITS_MAX: Duration = Duration::from_secs(2);

/// A request for the copy of another node.
#[derive(Debug)]
pub(super) struct Reading {
    pub(super) number: u64,
    pub(super) since: Instant,
}

/// A node that wants to become the home.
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
    /// Becomes the home. Other nodes may have later changes.
    pub(in crate::log) fn take_over(&mut self, clock: Clock<'_>) {
        let Role::Follower(following) = std::mem::replace(&mut self.role, Role::Home(Home::default())) else { return };
        let Following { queue, joins, mut replies, .. } = following;
        if mutated(StateMutation::ReplyBeforeReading) {
            self.outputs.extend(replies.drain(..).map(|(ticket, result)| Output::Reply(ticket, result)));
        }
        // The former home has answered these, and its changes are in the copies of other nodes.
        let replies = replies.into_iter().map(|(ticket, result)| Parked::Reply(ticket, result));
        let changes = queue.into_iter().map(|(submission, ticket)| Parked::Change(submission, ticket));
        let parked = replies.chain(changes).chain(joins.into_iter().map(Parked::Join)).collect();
        let others = if mutated(Mutation::CopiesUnread) { Vec::new() } else { self.placement.others.clone() };
        let reading = self.read_copies(others, clock);
        self.role = Role::Home(Home { reading, parked, kept: self.numbering.last, ..Home::default() });
        self.settle(clock);
    }

    fn read_copies(&mut self, nodes: Vec<NodeId>, clock: Clock<'_>) -> BTreeMap<NodeId, Reading> {
        let read = |node: NodeId| {
            let number = self.ask_for_copy(&node, clock);
            (node, Reading { number, since: clock.now })
        };
        nodes.into_iter().map(read).collect()
    }

    /// A node sends no copy if the request includes its position. So a home that lacks the ids of changes names no position.
    fn ask_for_copy(&mut self, node: &NodeId, clock: Clock<'_>) -> u64 {
        let lacks_ids = self.recent.has_gap_after(0, clock.now_us);
        let known = if lacks_ids { Numbering::default() } else { self.numbering.clone() };
        self.ask(node, Request::Read(known))
    }

    /// Handles the answer of the shared store, which the home asks like a node.
    ///
    /// Its content counts after the copies of all nodes, and so only if none of them includes it. The store has fewer ids, no dropped records, and
    /// can have late rows of a former home.
    pub fn answered_by_store(&mut self, store: &NodeId, number: u64, saved: Option<Update<F>>, clock: Clock<'_>) {
        let Role::Home(home) = &mut self.role else { return };
        if home.reading.get(store).is_none_or(|reading| reading.number != number) {
            return;
        }
        home.saved = saved.map(|saved| Box::new(saved.restored()));
        if let Some(saved) = home.saved.take_if(|_| mutated(StateMutation::StoreBeforeNodes)) {
            self.absorb(*saved, clock);
        }
        self.used_at = clock.now;
        self.leave_out(store, number, clock);
    }

    /// Nodes have joined or left, and this node is still the home. The new ones may have been the home before, or on the other side of a split.
    pub(in crate::log) fn nodes_changed(&mut self, before: &Placement, clock: Clock<'_>) {
        let new = self.placement.others.iter().filter(|node| !before.others.contains(node));
        let new: Vec<_> = new.cloned().collect();
        let reading = self.read_copies(new, clock);
        let Role::Home(home) = &mut self.role else { return };
        home.newcomers.extend(reading.keys().cloned());
        home.reading.extend(reading);
        let others = &self.placement.others;
        home.newcomers.retain(|node| others.contains(node));
        home.reading.retain(|node, _| others.contains(node));
        // A node that was away only from the view of this one still expects all updates.
        let is_replaced = |node: &NodeId| others.iter().any(|other| other.name == node.name && other != node);
        home.followers.retain(|node, _| !is_replaced(node));
        self.settle(clock);
        self.confirm();
    }

    /// Another node becomes the home. It gets the changes that the backups may not have, once more.
    pub(in crate::log) fn resign(&mut self) {
        let Role::Home(home) = std::mem::replace(&mut self.role, Role::Follower(Following::default())) else { return };
        let mut queue = VecDeque::new();
        let mut joins = Vec::new();
        let mut replies = Vec::new();
        let mut later = |ticket| self.outputs.push(Output::Answer(ticket, Answer::NotNow));
        for Unconfirmed { waiting, .. } in home.unconfirmed {
            match waiting {
                Waiting::Client { submission, ticket, .. } => queue.push_back((submission, ticket)),
                Waiting::Node { ticket, .. } => later(ticket),
            }
        }
        for parked in home.parked {
            match parked {
                Parked::Join(ticket) => joins.push(ticket),
                Parked::Change(submission, ticket) => queue.push_back((submission, ticket)),
                Parked::Reply(ticket, result) => replies.push((ticket, result)),
                Parked::Changes { ticket, .. } | Parked::Follow { ticket, .. } => later(ticket),
            }
        }
        home.followers.into_values().filter_map(|follower| follower.follow).for_each(later);
        home.successors.into_iter().for_each(|successor| self.answer_successor(&successor));
        self.role = Role::Follower(Following::new(queue, joins, replies));
        self.follow_new_home();
    }

    /// Answers another node that wants to become the home, or keeps its request until this node has stopped taking changes. Otherwise, both could accept
    /// changes that contradict each other.
    pub(in crate::log) fn add_successor(&mut self, node: &NodeId, known: Numbering, ticket: Ticket, clock: Clock<'_>) {
        let mut successor = Successor { node: node.clone(), known, ticket, since: clock.now };
        let Role::Home(home) = &mut self.role else { return self.answer_successor(&successor) };
        if let Some(index) = home.successors.iter().position(|waiting| waiting.node == *node) {
            let before = home.successors.swap_remove(index);
            self.outputs.push(Output::Answer(before.ticket, Answer::NotNow));
            successor.since = before.since;
        }
        home.successors.push(successor);
    }

    /// Whether another home has waited too long.
    #[must_use]
    pub fn has_late_successor(&self, now: Instant) -> bool {
        matches!(&self.role, Role::Home(home) if home.successors.iter().any(|successor| successor.is_late(now)))
    }

    /// Answers other homes that have waited too long. The nodes disagree about the home for longer than usual, as on two sides of a split.
    pub fn answer_late_successors(&mut self, now: Instant) {
        let Role::Home(home) = &mut self.role else { return };
        let late: Vec<_> = home.successors.extract_if(.., |successor| successor.is_late(now)).collect();
        late.iter().for_each(|successor| self.answer_successor(successor));
    }

    fn answer_successor(&mut self, Successor { known, ticket, .. }: &Successor) {
        let copy = (!known.includes(self.numbering.last)).then(|| Box::new(self.everything()));
        let answer = self.have(copy);
        self.outputs.push(Output::Answer(*ticket, answer));
    }

    /// This node did not run for a while. If another one has become the home, it has later changes.
    pub(in crate::log) fn read_again(&mut self, clock: Clock<'_>) {
        let reading = self.read_copies(self.placement.others.clone(), clock);
        if let Role::Home(home) = &mut self.role {
            home.reading = reading;
        }
    }

    /// A node that was asked for its copy has not answered.
    pub(super) fn read_once_more(&mut self, node: &NodeId, clock: Clock<'_>) {
        let Role::Home(home) = &self.role else { return };
        let Some(&Reading { number, since }) = home.reading.get(node) else { return };
        if clock.now.saturating_duration_since(since) >= READING_MAX {
            return self.leave_out(node, number, clock);
        }
        let number = self.ask_for_copy(node, clock);
        if let Role::Home(home) = &mut self.role {
            home.reading.insert(node.clone(), Reading { number, since });
        }
    }

    /// Continues without the copy of a node that was asked for it. The node can offer it later.
    pub fn leave_out(&mut self, node: &NodeId, number: u64, clock: Clock<'_>) {
        if let Role::Home(home) = &mut self.role
            && home.reading.get(node).is_some_and(|reading| reading.number == number)
        {
            home.reading.remove(node);
            self.settle(clock);
        }
    }

    /// Takes back all changes without a reply. They are applied again to the content of another home.
    fn take_unconfirmed(&mut self) {
        let Role::Home(home) = &mut self.role else { return };
        self.recent.forget_after(home.kept.seq);
        for Unconfirmed { waiting, .. } in std::mem::take(&mut home.unconfirmed) {
            match waiting {
                Waiting::Client { submission, ticket, .. } => home.park(Parked::Change(submission, ticket)),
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
            if matches!(&self.role, Role::Home(home) if theirs.includes(home.kept)) {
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
        if let Role::Home(home) = &mut self.role {
            home.kept = self.numbering.last;
        }
        self.settle(clock);
    }
}
