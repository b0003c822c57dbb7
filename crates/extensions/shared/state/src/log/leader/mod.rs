//! The node that gives the changes of a topic their order.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::{Duration, Instant},
};

use tickwire_faults::{Mutation, mutated};
use tickwire_pubsub::{NodeId, Stamp};

use super::{
    Clock, Log, Outcome, Role,
    message::{Answer, Output, Placement, Request, Submission, Ticket, Update},
};
use crate::{
    fold::{Accepted, Fold},
    mutation::StateMutation,
};

mod succession;

use self::succession::{Reading, Successor};

/// After this time without a message, a follower counts as without clients. Followers with clients send one every ten
/// seconds.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The leader's view of the other nodes, and the requests that wait.
#[derive(Debug)]
pub(super) struct Leader<F: Fold> {
    /// The open requests for the copies of other nodes. All clients wait until they are answered.
    reading: BTreeMap<NodeId, Reading>,
    /// The content of the shared store, until the nodes have answered.
    saved: Option<Box<Update<F>>>,
    parked: VecDeque<Parked<F>>,
    /// The nodes that want to become the leader. They get this node's copy as soon as it has stopped taking changes.
    successors: Vec<Successor>,
    followers: BTreeMap<NodeId, Follower>,
    /// New nodes that have not had an update yet. Their first one has all change ids, because a copy from a store has
    /// only the newest.
    newcomers: BTreeSet<NodeId>,
    /// Changes that not all backups have.
    unconfirmed: VecDeque<Unconfirmed<F>>,
    /// The position of the newest change that has a reply. Later changes may still be lost.
    kept: Stamp,
}

/// A request that waits until the leader has read the copies of the other nodes.
#[derive(Debug)]
pub(super) enum Parked<F: Fold> {
    Join(Ticket),
    Change(Submission<F>, Ticket),
    Reply(Ticket, Outcome<F>),
    Changes { node: NodeId, changes: Vec<Submission<F>>, ticket: Ticket },
    Follow { node: NodeId, have: Stamp, has_clients: bool, ticket: Ticket },
}

impl<F: Fold> Parked<F> {
    /// The ticket of an earlier request, if this is the same request of the same node again.
    fn repeats(&self, earlier: &Self) -> Option<Ticket> {
        match (self, earlier) {
            (Self::Changes { node, .. }, Self::Changes { node: other, ticket, .. })
            | (Self::Follow { node, .. }, Self::Follow { node: other, ticket, .. })
                if node == other =>
            {
                Some(*ticket)
            }
            _ => None,
        }
    }
}

#[derive(Debug)]
struct Unconfirmed<F: Fold> {
    seq: u64,
    waiting: Waiting<F>,
}

/// A request that waits until the backups have a change.
#[derive(Debug)]
enum Waiting<F: Fold> {
    Client { submission: Submission<F>, ticket: Ticket, result: Outcome<F> },
    Node { node: NodeId, results: Vec<Outcome<F>>, ticket: Ticket },
}

/// A node with a copy.
#[derive(Debug, Default)]
struct Follower {
    /// Its position in its last response.
    confirmed: Stamp,
    /// Its position after all requests that were sent.
    sent: Stamp,
    exchange: Exchange,
    has_clients: bool,
    heard_at: Option<Instant>,
    /// Its request to follow, which waits while the leader reads its copy.
    follow: Option<Ticket>,
}

/// The request to a follower that is not answered yet. There is at most one, so a slow node gets fewer and larger
/// updates.
#[derive(Debug, Default, PartialEq, Eq)]
enum Exchange {
    #[default]
    None,
    Update(u64),
    Read(u64),
}

impl Exchange {
    fn has(&self, number: u64) -> bool {
        matches!(self, Self::Update(expected) | Self::Read(expected) if *expected == number)
    }
}

impl<F: Fold> Default for Leader<F> {
    fn default() -> Self {
        Self {
            reading: BTreeMap::new(),
            saved: None,
            parked: VecDeque::new(),
            successors: Vec::new(),
            followers: BTreeMap::new(),
            newcomers: BTreeSet::new(),
            unconfirmed: VecDeque::new(),
            kept: Stamp::default(),
        }
    }
}

impl<F: Fold> Leader<F> {
    /// Whether the leader has read the copies of all other nodes.
    pub(super) fn is_settled(&self) -> bool {
        self.reading.is_empty()
    }

    pub(super) fn is_unused(&self) -> bool {
        self.is_settled() && self.unconfirmed.is_empty() && !self.followers.values().any(|it| it.has_clients)
    }

    pub(super) fn waiting(&self) -> usize {
        self.parked.len() + self.unconfirmed.len()
    }

    pub(super) fn park(&mut self, parked: Parked<F>) {
        self.parked.push_back(parked);
    }

    /// Notes that a reply has promised the content up to `seq`.
    fn keep(&mut self, last: Stamp, seq: u64) {
        self.kept = Stamp { epoch: last.epoch, seq: seq.max(self.kept.seq) };
    }

    pub(super) fn cancel(&mut self, cancelled: Ticket) {
        self.parked.retain(|parked| match parked {
            Parked::Join(ticket) | Parked::Change(_, ticket) | Parked::Reply(ticket, _) => *ticket != cancelled,
            Parked::Changes { .. } | Parked::Follow { .. } => true,
        });
        // The caller no longer counts this change towards its memory limit, so it must not stay here behind a silent
        // backup.
        self.unconfirmed.retain(|it| !matches!(it.waiting, Waiting::Client { ticket, .. } if ticket == cancelled));
    }

    pub(super) fn cancel_joins(&mut self, is_cancelled: impl Fn(Ticket) -> bool) {
        self.parked.retain(|parked| !matches!(parked, Parked::Join(ticket) if is_cancelled(*ticket)));
    }

    /// Removes the request of a node that waits for the backups. A node has one open request, so it has given up the
    /// earlier one when it sends another.
    fn take_request_of(&mut self, sender: &NodeId) -> Option<Ticket> {
        let (index, ticket) = self.unconfirmed.iter().enumerate().find_map(|(index, it)| match &it.waiting {
            Waiting::Node { node, ticket, .. } if node == sender => Some((index, *ticket)),
            Waiting::Node { .. } | Waiting::Client { .. } => None,
        })?;
        self.unconfirmed.remove(index);
        Some(ticket)
    }

    /// Whether all backups have a change. `last` is the position of the leader.
    pub(super) fn is_confirmed(&self, placement: &Placement, last: Stamp, seq: u64) -> bool {
        let has = |follower: &Follower| follower.confirmed.epoch == last.epoch && follower.confirmed.seq >= seq;
        mutated(Mutation::ConfirmedEarly)
            || last == Stamp::default()
            || placement.backups.iter().all(|backup| self.followers.get(backup).is_some_and(has))
    }
}

impl<F: Fold> Log<F> {
    /// Serves everybody who has waited, as soon as all copies are read.
    fn settle(&mut self, clock: Clock<'_>) {
        let Role::Leader(leader) = &mut self.role else { return };
        if !leader.is_settled() {
            return;
        }
        if let Some(saved) = leader.saved.take() {
            self.absorb(*saved, clock);
            return self.settle(clock);
        }
        let last = self.numbering.last.seq;
        for parked in std::mem::take(&mut leader.parked) {
            match parked {
                // The reply is capped, because its change is lost if no node with a copy of it has responded.
                Parked::Reply(ticket, result) => {
                    self.outputs.push(Output::Reply(ticket, result.map(|seq| seq.min(last))));
                }
                Parked::Join(ticket) => self.outputs.push(Output::Ready(ticket)),
                Parked::Change(submission, ticket) => self.take_change(submission, ticket, clock),
                Parked::Changes { node, changes, ticket } => self.take_changes(&node, changes, ticket, clock),
                Parked::Follow { node, have, has_clients, ticket } => {
                    self.add_follower(&node, have, has_clients, ticket, clock);
                }
            }
        }
        self.update_followers();
    }

    /// Keeps a request of another node. If the node has sent it before, only the new one stays.
    fn park_request(&mut self, request: Parked<F>) {
        let Role::Leader(leader) = &mut self.role else { return };
        let earlier =
            leader.parked.iter().enumerate().find_map(|(index, parked)| Some((index, request.repeats(parked)?)));
        if let Some((index, ticket)) = earlier {
            leader.parked.remove(index);
            self.outputs.push(Output::Answer(ticket, Answer::NotNow));
        }
        leader.park(request);
    }

    /// Applies a change of a client of this node.
    pub(super) fn take_change(&mut self, submission: Submission<F>, ticket: Ticket, clock: Clock<'_>) {
        let result = self.apply(&submission, clock);
        let Role::Leader(leader) = &mut self.role else { return };
        // Wait until the backups have everything, not just this change: a refusal can show a newer record, and a
        // duplicate's first attempt can have arrived with a merge.
        let last = self.numbering.last;
        let seq = last.seq;
        if leader.is_confirmed(&self.placement, last, seq) {
            leader.keep(last, seq);
            self.recent.replied(submission.id);
            self.outputs.push(Output::Reply(ticket, result));
        } else {
            leader.unconfirmed.push_back(Unconfirmed { seq, waiting: Waiting::Client { submission, ticket, result } });
        }
    }

    /// Applies the changes that another node sends.
    pub(super) fn take_changes(
        &mut self,
        node: &NodeId,
        changes: Vec<Submission<F>>,
        ticket: Ticket,
        clock: Clock<'_>,
    ) {
        let Role::Leader(leader) = &mut self.role else { return };
        if !leader.is_settled() {
            return self.park_request(Parked::Changes { node: node.clone(), changes, ticket });
        }
        if let Some(earlier) = leader.take_request_of(node) {
            self.outputs.push(Output::Answer(earlier, Answer::NotNow));
        }
        let results: Vec<_> = changes.iter().map(|submission| self.apply(submission, clock)).collect();
        let Role::Leader(leader) = &mut self.role else { return };
        let newest = (!results.is_empty()).then_some(self.numbering.last.seq);
        match newest.filter(|seq| !leader.is_confirmed(&self.placement, self.numbering.last, *seq)) {
            Some(seq) => {
                let waiting = Waiting::Node { node: node.clone(), results, ticket };
                leader.unconfirmed.push_back(Unconfirmed { seq, waiting });
            }
            None => {
                leader.keep(self.numbering.last, newest.unwrap_or_default());
                self.outputs.push(Output::Answer(ticket, Answer::Applied(results)));
            }
        }
        self.update_followers();
    }

    /// Applies a change, unless it was applied before. Returns its position.
    fn apply(&mut self, submission: &Submission<F>, clock: Clock<'_>) -> Outcome<F> {
        let known = self.recent.find(submission.id).filter(|_| !mutated(Mutation::ChangeRepeated));
        if let Some(seq) = known {
            return Ok(seq);
        }
        self.content.check_positions(&submission.change, |epoch, seq| self.numbering.find(epoch, seq).is_some())?;
        let accepted = self.next(clock);
        if !self.content.apply(&submission.change, accepted)? {
            return Ok(self.numbering.last.seq);
        }
        self.applied(accepted, clock);
        self.recent.add(submission.id, accepted.seq, accepted.at_us);
        Ok(accepted.seq)
    }

    /// The position and time of the next change.
    pub(super) fn next(&self, clock: Clock<'_>) -> Accepted {
        let at_us = clock.now_us.max(self.last_at_us + 1);
        Accepted { seq: self.numbering.last.seq + 1, at_us, node: self.local.fingerprint(), now: clock.now }
    }

    /// Notes that a change was applied.
    pub(super) fn applied(&mut self, accepted: Accepted, clock: Clock<'_>) {
        self.open_epoch(clock);
        self.numbering.last.seq = accepted.seq;
        (self.last_at_us, self.used_at) = (accepted.at_us, clock.now);
    }

    /// Makes sure that the next number is in an epoch of this node. Nobody else may number changes in it.
    fn open_epoch(&mut self, clock: Clock<'_>) {
        let epoch = self.numbering.last.epoch;
        if (epoch.node, epoch.incarnation) != (self.local.fingerprint(), self.local.incarnation) {
            self.numbering.open(clock.epochs.open(clock.now_us.unsigned_abs()));
        }
    }

    /// Adds a node that wants to follow. If it has changes that the leader does not know, its copy is merged first.
    pub(super) fn add_follower(
        &mut self,
        node: &NodeId,
        have: Stamp,
        has_clients: bool,
        ticket: Ticket,
        clock: Clock<'_>,
    ) {
        let Role::Leader(leader) = &mut self.role else { return };
        if !leader.is_settled() {
            return self.park_request(Parked::Follow { node: node.clone(), have, has_clients, ticket });
        }
        // A later request may have overtaken this one. If the clients have really left, the response to the next update
        // says so.
        let had_clients = leader.followers.get(node).is_some_and(|follower| follower.has_clients);
        let has_clients = has_clients || (had_clients && !mutated(StateMutation::LateRequestEndsUpdates));
        let (heard_at, follow) = (Some(clock.now), Some(ticket));
        let follower = Follower { confirmed: have, sent: have, has_clients, heard_at, follow, ..Follower::default() };
        let before = leader.followers.insert(node.clone(), follower);
        if let Some(ticket) = before.and_then(|before| before.follow) {
            self.outputs.push(Output::Answer(ticket, Answer::NotNow));
        }
        match self.numbering.includes(have) {
            true => self.answer_follower(node),
            false => self.read(node),
        }
        self.update_followers();
    }

    /// Answers a node that wants to follow with the missing changes.
    fn answer_follower(&mut self, node: &NodeId) {
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(follower) = leader.followers.get_mut(node) else { return };
        let Some(ticket) = follower.follow.take() else { return };
        let has = std::mem::replace(&mut follower.sent, self.numbering.last);
        let missed = Answer::Missed(Box::new(self.update_for(node, has)));
        self.outputs.push(Output::Answer(ticket, missed));
    }

    /// Asks a node for its copy.
    fn read(&mut self, node: &NodeId) {
        let number = self.ask(node, Request::Read(self.numbering.clone()));
        if let Role::Leader(leader) = &mut self.role
            && let Some(follower) = leader.followers.get_mut(node)
        {
            follower.exchange = Exchange::Read(number);
        }
    }

    /// The changes for a node that has this position.
    fn update_for(&mut self, node: &NodeId, has: Stamp) -> Update<F> {
        let is_new = match &mut self.role {
            Role::Leader(leader) => leader.newcomers.remove(node),
            Role::Follower(_) => false,
        };
        let missed = if has == Stamp::default() { None } else { self.content.since(has.seq) };
        let Some(part) = missed else { return self.everything() };
        let is_same_epoch = has.epoch == self.numbering.last.epoch;
        Update {
            after: Some(has),
            last: self.numbering.last,
            past: (!is_same_epoch).then(|| self.numbering.past.iter().copied().collect()),
            part,
            // The positions of two epochs can overlap, so a node in another epoch gets all ids.
            recent: if is_same_epoch && !is_new { self.recent.since(has.seq) } else { self.recent.all() },
            last_at_us: self.last_at_us,
        }
    }

    /// Sends new changes to the nodes that need them.
    pub(super) fn update_followers(&mut self) {
        let Role::Leader(leader) = &mut self.role else { return };
        if !leader.is_settled() {
            return;
        }
        let (last, Placement { backups, others, .. }) = (self.numbering.last, &self.placement);
        for backup in backups {
            leader.followers.entry(backup.clone()).or_default();
        }
        let is_needed = |node: &NodeId, follower: &Follower| follower.has_clients || backups.contains(node);
        leader.followers.retain(|node, follower| follower.follow.is_some() || is_needed(node, follower));
        // A backup is updated until it has confirmed, even if it lacks nothing, because clients wait for its response.
        let is_due = |node: &NodeId, follower: &Follower| {
            let known = if backups.contains(node) { follower.confirmed } else { follower.sent };
            follower.exchange == Exchange::None && follower.follow.is_none() && known != last && others.contains(node)
        };
        let mut due = leader.followers.iter().filter(|(node, follower)| is_due(node, follower));
        if self.is_gathering {
            self.has_gathered |= due.next().is_some();
            return;
        }
        let due: Vec<_> = due.map(|(node, follower)| (node.clone(), follower.sent)).collect();
        for (node, sent) in due {
            let update = self.update_for(&node, sent);
            let number = self.ask(&node, Request::Update(Box::new(update)));
            if let Role::Leader(leader) = &mut self.role
                && let Some(follower) = leader.followers.get_mut(&node)
            {
                (follower.exchange, follower.sent) = (Exchange::Update(number), last);
            }
        }
    }

    pub(super) fn answered_leader(&mut self, node: &NodeId, number: u64, answer: Answer<F>, clock: Clock<'_>) {
        let Role::Leader(leader) = &mut self.role else { return };
        let is_first_read = leader.reading.get(node).is_some_and(|reading| reading.number == number);
        let exchange = leader.followers.get(node).map(|follower| &follower.exchange);
        let is_expected = exchange.is_some_and(|exchange| exchange.has(number));
        let Answer::Have { position, has_clients, copy } = answer else {
            return self.failed_leader(node, number, clock);
        };
        if !is_first_read && !is_expected {
            return;
        }
        if let Some(copy) = copy {
            self.absorb(*copy, clock);
        }
        let Role::Leader(leader) = &mut self.role else { return };
        if is_first_read {
            leader.reading.remove(node);
        }
        let follower = leader.followers.entry(node.clone()).or_default();
        (follower.confirmed, follower.sent, follower.exchange) = (position, position, Exchange::None);
        (follower.has_clients, follower.heard_at) = (has_clients, Some(clock.now));
        self.used_at = clock.now;
        match self.numbering.includes(position) {
            true => self.answer_follower(node),
            false => self.read(node),
        }
        if is_first_read {
            self.settle(clock);
        }
        self.confirm();
        self.update_followers();
    }

    /// Forgets the clients of followers that are silent. Without this, a topic would stay forever after the last client
    /// of another node.
    pub(super) fn refresh_followers(&mut self, clock: Clock<'_>) {
        let Role::Leader(leader) = &mut self.role else { return };
        for follower in leader.followers.values_mut() {
            follower.has_clients &=
                follower.heard_at.is_some_and(|at| clock.now.saturating_duration_since(at) < SILENCE_MAX);
        }
        self.update_followers();
    }

    pub(super) fn failed_leader(&mut self, node: &NodeId, number: u64, clock: Clock<'_>) {
        let Role::Leader(leader) = &mut self.role else { return };
        if leader.reading.get(node).is_some_and(|reading| reading.number == number) {
            return self.read_once_more(node, clock);
        }
        let Some(follower) = leader.followers.get_mut(node) else { return };
        if !follower.exchange.has(number) {
            return;
        }
        (follower.exchange, follower.sent) = (Exchange::None, follower.confirmed);
        if let Some(ticket) = follower.follow.take() {
            self.outputs.push(Output::Answer(ticket, Answer::NotNow));
        }
        self.update_followers();
    }

    /// Replies to everybody whose changes all backups have.
    pub(super) fn confirm(&mut self) {
        let Role::Leader(leader) = &mut self.role else { return };
        while let Some(Unconfirmed { seq, .. }) = leader.unconfirmed.front()
            && leader.is_confirmed(&self.placement, self.numbering.last, *seq)
            && let Some(Unconfirmed { seq, waiting }) = leader.unconfirmed.pop_front()
        {
            leader.keep(self.numbering.last, seq);
            match waiting {
                Waiting::Client { submission, ticket, result } => {
                    self.recent.replied(submission.id);
                    self.outputs.push(Output::Reply(ticket, result));
                }
                Waiting::Node { results, ticket, .. } => {
                    self.outputs.push(Output::Answer(ticket, Answer::Applied(results)));
                }
            }
        }
    }
}
