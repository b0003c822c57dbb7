//! A node that follows the leader of a topic.

use std::collections::VecDeque;

use hashbrown::HashSet;
use tickwire_faults::mutated;
use tickwire_pubsub::NodeId;

use super::{
    Clock, Log, Outcome, Role,
    message::{Answer, Output, Request, Submission, Ticket, Update},
};
use crate::{fold::Fold, mutation::StateMutation};

/// The number and size of the changes in one request to the leader. A larger change is sent alone.
const BATCH_MAX: usize = 1_000;
const BATCH_BYTES_MAX: usize = 1 << 20;

/// The open requests of a node that is not the leader.
#[derive(Debug)]
pub(super) struct Following<F: Fold> {
    /// The changes of this node's clients. The first `sent` are with the leader. The others wait for its response, so
    /// that the changes keep their order even if some must be sent again.
    pub(super) queue: VecDeque<(Submission<F>, Ticket)>,
    sent: usize,
    /// Changes whose clients have stopped waiting after they were sent. They are not sent again.
    cancelled: HashSet<Ticket>,
    apply_request: Option<u64>,
    follow_request: Option<u64>,
    /// Whether this node is in sync: the leader has all that it has, and sends it new changes.
    is_up: bool,
    /// Clients that wait for the content.
    pub(super) joins: Vec<Ticket>,
    /// Replies that wait until this node's copy has reached their position. A client that reads here after its reply
    /// must find its change, or the record that caused its conflict.
    pub(super) replies: Vec<(Ticket, Outcome<F>)>,
}

impl<F: Fold> Default for Following<F> {
    fn default() -> Self {
        Self {
            queue: VecDeque::new(),
            sent: 0,
            cancelled: HashSet::new(),
            apply_request: None,
            follow_request: None,
            is_up: false,
            joins: Vec::new(),
            replies: Vec::new(),
        }
    }
}

impl<F: Fold> Following<F> {
    pub(super) fn new(
        queue: VecDeque<(Submission<F>, Ticket)>,
        joins: Vec<Ticket>,
        replies: Vec<(Ticket, Outcome<F>)>,
    ) -> Self {
        Self { queue, joins, replies, ..Self::default() }
    }

    pub(super) fn is_up(&self) -> bool {
        self.is_up
    }

    /// Notes that the content is up to date. Returns the outputs for the clients that have waited to join.
    pub(super) fn set_up(&mut self) -> impl Iterator<Item = Output<F>> {
        self.is_up = true;
        self.joins.drain(..).map(Output::Ready)
    }

    /// Abandons the request to follow, so that a late response to it does not count.
    pub(super) fn restart(&mut self) {
        (self.is_up, self.follow_request) = (false, None);
    }

    pub(super) fn is_unused(&self) -> bool {
        self.queue.is_empty() && self.joins.is_empty() && self.replies.is_empty()
    }

    pub(super) fn cancel(&mut self, ticket: Ticket) {
        self.joins.retain(|join| *join != ticket);
        self.replies.retain(|(waiting, _)| *waiting != ticket);
        if let Some(index) = self.queue.iter().skip(self.sent).position(|(_, waiting)| *waiting == ticket) {
            self.queue.remove(self.sent + index);
        } else if self.queue.iter().any(|(_, waiting)| *waiting == ticket) {
            self.cancelled.insert(ticket);
        }
    }
}

impl<F: Fold> Log<F> {
    /// Offers this node's copy to a new leader, and resends the changes that the former one has not answered.
    pub(super) fn follow_new_leader(&mut self) {
        let Role::Follower(following) = &mut self.role else { return };
        following.restart();
        (following.apply_request, following.sent) = (None, 0);
        let is_needed = self.has_clients || !following.joins.is_empty() || self.numbering.last.seq > 0;
        // Without clients and content, there is nothing to offer.
        following.is_up = !is_needed;
        if is_needed {
            self.follow();
        }
        self.forward();
    }

    pub(super) fn follow(&mut self) {
        let Role::Follower(following) = &self.role else { return };
        if following.follow_request.is_some() || self.is_mirror {
            return;
        }
        let request = Request::Follow { have: self.numbering.last, has_clients: self.has_clients };
        let number = self.ask(&self.placement.leader.clone(), request);
        if let Role::Follower(following) = &mut self.role {
            following.follow_request = Some(number);
        }
    }

    pub(super) fn forward(&mut self) {
        let Role::Follower(following) = &mut self.role else { return };
        if following.apply_request.is_some() {
            return;
        }
        let cancelled = std::mem::take(&mut following.cancelled);
        if !cancelled.is_empty() {
            following.queue.retain(|(_, ticket)| !cancelled.contains(ticket));
        }
        if following.queue.is_empty() {
            return;
        }
        if self.is_gathering {
            self.has_gathered = true;
            return;
        }
        let mut bytes = 0;
        let fits = |submission: &&Submission<F>| {
            let is_first = bytes == 0;
            bytes += 1 + F::size(&submission.change);
            is_first || bytes <= BATCH_BYTES_MAX
        };
        let waiting = following.queue.iter().take(BATCH_MAX).map(|(submission, _)| submission);
        let batch: Vec<_> = waiting.take_while(fits).cloned().collect();
        following.sent = batch.len();
        let number = self.ask(&self.placement.leader.clone(), Request::Apply(batch));
        if let Role::Follower(following) = &mut self.role {
            following.apply_request = Some(number);
        }
    }

    pub(super) fn answered_follower(&mut self, node: &NodeId, number: u64, answer: Answer<F>, clock: Clock<'_>) {
        let Role::Follower(following) = &mut self.role else { return };
        match answer {
            Answer::Missed(update) if following.follow_request == Some(number) => {
                following.follow_request = None;
                if !self.receive(*update, clock) {
                    return self.follow();
                }
                let Role::Follower(following) = &mut self.role else { return };
                self.outputs.extend(following.set_up());
            }
            // This responds to a request that was since replaced. The leader may have handled it last, and then counts
            // these changes as sent, so they must not be ignored.
            Answer::Missed(update) if *node == self.placement.leader && !mutated(StateMutation::LateAnswerIgnored) => {
                if !self.receive(*update, clock) {
                    self.follow();
                }
            }
            Answer::Applied(results) if following.apply_request == Some(number) => {
                following.apply_request = None;
                if results.len() == following.sent {
                    let answered = following.queue.drain(..std::mem::take(&mut following.sent)).zip(results);
                    following.replies.extend(answered.map(|((_, ticket), result)| (ticket, result)));
                    self.send_replies();
                }
                self.forward();
            }
            _ => self.failed_follower(number),
        }
    }

    /// Replies to the clients whose positions this copy has reached. A node without clients gets no updates, so it does
    /// not wait for them.
    fn send_replies(&mut self) {
        let Role::Follower(following) = &mut self.role else { return };
        let is_reached = |outcome: &Outcome<F>| {
            let seq = match outcome {
                Ok(seq) => Some(*seq),
                Err(refusal) => F::conflict_position(refusal).filter(|_| !mutated(StateMutation::ConflictBeforeCopy)),
            };
            !self.has_clients || seq.is_none_or(|seq| seq <= self.numbering.last.seq)
        };
        let reached = following.replies.extract_if(.., |(_, outcome)| is_reached(outcome));
        self.outputs.extend(reached.map(|(ticket, outcome)| Output::Reply(ticket, outcome)));
    }

    pub(super) fn failed_follower(&mut self, number: u64) {
        let Role::Follower(following) = &mut self.role else { return };
        if following.follow_request == Some(number) {
            following.follow_request = None;
            self.follow();
        } else if following.apply_request == Some(number) {
            (following.apply_request, following.sent) = (None, 0);
            self.has_repeated = true;
            self.forward();
        }
    }

    /// Takes an update of the leader.
    pub(super) fn take_update(&mut self, from: &NodeId, update: Update<F>, ticket: Ticket, clock: Clock<'_>) {
        let answer = if self.is_leader() || *from != self.placement.leader {
            Answer::NotNow
        } else {
            let is_current = self.receive(update, clock);
            if let Role::Follower(following) = &mut self.role
                && following.follow_request.is_none()
            {
                following.is_up |= is_current;
            }
            self.have(None)
        };
        self.outputs.push(Output::Answer(ticket, answer));
    }

    /// Continues with an update of the leader. Returns `false` if it does not follow the content of this node.
    pub(super) fn receive(&mut self, update: Update<F>, clock: Clock<'_>) -> bool {
        let (current, theirs) = (self.numbering.last, update.numbering());
        if update.last.epoch == current.epoch && update.last.seq <= current.seq {
            self.take_older_ids(&update);
            self.send_replies();
            return true;
        }
        let follows = update.after.is_none_or(|after| after.epoch == current.epoch && after.seq <= current.seq);
        if !follows || !theirs.includes(current) {
            return false;
        }
        self.take_ids(&update, None);
        self.content.receive(update.part, update.after.is_none(), update.last.seq, clock.now);
        self.numbering.last = update.last;
        if update.past.is_some() {
            self.numbering.past = theirs.past;
        }
        (self.last_at_us, self.used_at) = (self.last_at_us.max(update.last_at_us), clock.now);
        self.send_replies();
        true
    }

    /// Continues with saved content that the leader may not have.
    pub(super) fn restore_follower(&mut self, saved: Update<F>, clock: Clock<'_>) {
        if self.numbering.includes(saved.last) {
            return;
        }
        // The leader already has everything that it sent to this node, so only the saved content can be new to it.
        self.numbering = crate::Numbering::default();
        self.content = F::default();
        self.receive(saved, clock);
        self.follow_new_leader();
    }
}
