//! One topic on one node: its content, and the messages that keep the copies of all nodes equal.
//!
//! One node is the leader of a topic. It gives each change its position. All other nodes with clients on the topic
//! follow the leader, and so do the *backups*, the nodes that become the leader if it fails. A client gets its reply
//! when the backups have the change.
//!
//! When the nodes change, another one can become the leader. It reads the copies of all nodes before it accepts
//! changes. Copies that were changed on the other side of a network partition are merged, whenever their nodes appear.
//!
//! A log does no I/O. It returns [`Output`]s, and gets answers through [`Log::answered`] and [`Log::failed`].

mod follower;
mod leader;
mod message;
mod mirror;

use std::time::{Duration, Instant};

use tickwire_faults::mutated;
use tickwire_pubsub::{EpochClock, NodeId, Stamp};

pub use self::message::{Answer, Confirmation, Output, Placement, Request, Submission, Ticket, Update};
use self::{follower::Following, leader::Leader};
use crate::{
    fold::{Accepted, Fold},
    mutation::StateMutation,
    numbering::Numbering,
    recent::{ChangeId, RecentChanges},
};

/// How many changes may wait for the leader or the backups.
const WAITING_MAX: usize = 10_000;

/// A topic on one node.
#[derive(Debug)]
pub struct Log<F: Fold> {
    local: NodeId,
    content: F,
    numbering: Numbering,
    recent: RecentChanges,
    /// The time of the newest change.
    last_at_us: i64,
    placement: Placement,
    role: Role<F>,
    /// Whether clients of this node are on the topic.
    has_clients: bool,
    /// When the content has changed last, or a client was there.
    used_at: Instant,
    last_request: u64,
    outputs: Vec<Output<F>>,
    has_new_copy: bool,
    /// Whether changes for other nodes wait for [`send_gathered`](Self::send_gathered).
    is_gathering: bool,
    has_gathered: bool,
    /// Whether this node may have sent one of its waiting changes more than once.
    has_repeated: bool,
    /// The position at which this node last withdrew changes that had no reply.
    withdrawn_at: u64,
    /// Whether this is the copy of an edge node.
    is_mirror: bool,
    replacements: u64,
}

/// The position of a change, or why it was refused.
type Outcome<F> = Result<u64, <F as Fold>::Refusal>;

#[derive(Debug)]
enum Role<F: Fold> {
    Leader(Leader<F>),
    Follower(Following<F>),
}

impl<F: Fold> Log<F> {
    /// An empty topic.
    #[must_use]
    pub fn new(local: NodeId, placement: Placement, clock: Clock<'_>) -> Self {
        let mut log = Self {
            local,
            content: F::default(),
            numbering: Numbering::default(),
            recent: RecentChanges::default(),
            last_at_us: 0,
            placement: Placement { leader: placement.leader.clone(), ..Placement::default() },
            role: Role::Follower(Following::default()),
            has_clients: false,
            used_at: clock.now,
            last_request: 0,
            outputs: Vec::new(),
            has_new_copy: false,
            is_gathering: false,
            has_gathered: false,
            has_repeated: false,
            withdrawn_at: 0,
            is_mirror: false,
            replacements: 0,
        };
        log.place(placement, clock);
        log
    }

    /// The result of all changes.
    #[must_use]
    pub fn content(&self) -> &F {
        &self.content
    }

    /// The position of the content.
    #[must_use]
    pub fn position(&self) -> Stamp {
        self.numbering.last
    }

    /// The positions that the content includes.
    #[must_use]
    pub fn numbering(&self) -> &Numbering {
        &self.numbering
    }

    /// Whether this node gives changes their order.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// The time since the content has changed last, or since clients have come or gone.
    #[must_use]
    pub fn idle_for(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.used_at)
    }

    /// How long no node has had clients or changes. `None` if the topic is in use, or if this node is not the leader.
    #[must_use]
    pub fn unused_for(&self, now: Instant) -> Option<Duration> {
        let Role::Leader(leader) = &self.role else { return None };
        let is_unused = !self.has_clients && leader.is_unused();
        is_unused.then(|| now.saturating_duration_since(self.used_at))
    }

    /// The next tasks, in their order.
    #[must_use = "requests and replies must be sent"]
    pub fn take_outputs(&mut self) -> Vec<Output<F>> {
        std::mem::take(&mut self.outputs)
    }

    /// Lets changes for other nodes wait for [`send_gathered`](Self::send_gathered), so that one request carries
    /// several. To the other nodes, this looks like a slower link. Answers, and requests to follow or to read a copy,
    /// never wait.
    pub fn set_gathering(&mut self, is_gathering: bool) {
        self.is_gathering = is_gathering;
    }

    /// Whether changes wait for [`send_gathered`](Self::send_gathered). Each call that can have outputs can make this
    /// true.
    #[must_use]
    pub fn has_gathered(&self) -> bool {
        self.has_gathered
    }

    /// Sends the changes that have waited, to the leader or to the followers.
    pub fn send_gathered(&mut self) {
        let is_gathering = std::mem::replace(&mut self.is_gathering, false);
        self.has_gathered = false;
        match self.role {
            Role::Leader(_) => self.update_followers(),
            Role::Follower(_) => self.forward(),
        }
        self.is_gathering = is_gathering;
    }

    /// Whether the other nodes have everything that this one has. A node that stops waits for this.
    #[must_use]
    pub fn is_handed_over(&self) -> bool {
        match &self.role {
            Role::Leader(leader) => {
                leader.is_settled()
                    && leader.is_confirmed(&self.placement, self.numbering.last, self.numbering.last.seq)
            }
            Role::Follower(following) => self.is_mirror || (following.is_up() && following.queue.is_empty()),
        }
    }

    /// Whether this node can forget the topic, because others have it.
    #[must_use]
    pub fn is_removable(&self) -> bool {
        match &self.role {
            Role::Leader(leader) => self.content.is_empty() && leader.is_unused(),
            Role::Follower(following) if self.is_mirror => !following.is_up() && !self.has_clients,
            Role::Follower(following) => {
                let is_needed = self.placement.backups.contains(&self.local) && !self.content.is_empty();
                following.is_up() && following.is_unused() && !self.has_clients && !is_needed
            }
        }
    }

    /// The nodes that matter for the topic, as far as this node knows.
    #[must_use]
    pub fn placement(&self) -> &Placement {
        &self.placement
    }

    /// Notes that the nodes have changed.
    pub fn place(&mut self, placement: Placement, clock: Clock<'_>) {
        let before = std::mem::replace(&mut self.placement, placement);
        self.has_repeated |= before.leader != self.placement.leader;
        match (&self.role, self.placement.leader == self.local) {
            (Role::Leader(_), true) => self.nodes_changed(&before, clock),
            (Role::Leader(_), false) => self.resign(),
            (Role::Follower(_), true) => self.take_over(clock),
            (Role::Follower(following), false) => {
                if before.leader != self.placement.leader || !following.is_up() {
                    self.has_repeated = true;
                    self.follow_new_leader();
                }
            }
        }
    }

    /// Notes whether clients of this node are on the topic.
    pub fn set_clients(&mut self, has_clients: bool, now: Instant) {
        let is_first = has_clients && !self.has_clients && !self.is_mirror;
        (self.has_clients, self.used_at) = (has_clients, now);
        if let Role::Follower(following) = &mut self.role
            && is_first
        {
            // Until now, the leader may not have sent its changes to this node.
            following.restart();
            self.follow();
        }
    }

    /// Answers with [`Output::Ready`] as soon as the content can be shown to a client.
    pub fn wait_until_ready(&mut self, ticket: Ticket) {
        match &mut self.role {
            Role::Leader(leader) if leader.is_settled() => self.outputs.push(Output::Ready(ticket)),
            Role::Leader(leader) => leader.park(leader::Parked::Join(ticket)),
            Role::Follower(following) if following.is_up() => self.outputs.push(Output::Ready(ticket)),
            Role::Follower(following) => {
                following.joins.push(ticket);
                self.follow();
            }
        }
    }

    /// Takes a change of a client of this node. Returns `false` if too many are waiting; nothing happens then.
    pub fn submit(&mut self, submission: Submission<F>, ticket: Ticket, clock: Clock<'_>) -> bool {
        self.has_repeated &= match &self.role {
            Role::Leader(leader) => leader.waiting() > 0,
            Role::Follower(following) => !following.is_unused(),
        };
        match &mut self.role {
            Role::Leader(leader) if leader.waiting() >= WAITING_MAX => return false,
            Role::Leader(leader) if !leader.is_settled() => leader.park(leader::Parked::Change(submission, ticket)),
            Role::Leader(_) => {
                self.take_change(submission, ticket, clock);
                self.update_followers();
            }
            Role::Follower(following) if following.queue.len() >= WAITING_MAX => return false,
            Role::Follower(following) => {
                following.queue.push_back((submission, ticket));
                self.forward();
            }
        }
        true
    }

    /// Nobody waits for this change any more. It is not sent if it has not left this node.
    pub fn cancel(&mut self, ticket: Ticket) {
        match &mut self.role {
            Role::Leader(leader) => leader.cancel(ticket),
            Role::Follower(following) => following.cancel(ticket),
        }
    }

    /// Forgets the clients that no longer wait until the content is ready.
    pub fn cancel_joins(&mut self, is_cancelled: impl Fn(Ticket) -> bool) {
        match &mut self.role {
            Role::Leader(leader) => leader.cancel_joins(is_cancelled),
            Role::Follower(following) => following.joins.retain(|ticket| !is_cancelled(*ticket)),
        }
    }

    /// The position of a recent change that this copy contains.
    #[must_use]
    pub fn position_of(&self, id: ChangeId) -> Option<u64> {
        self.recent.find(id)
    }

    /// Whether a conflict in an [`Output::Reply`] may have been caused by an earlier attempt of the same change. Call
    /// it before the next [`submit`](Self::submit).
    #[must_use]
    pub fn is_outcome_unknown(&self, submission: &Submission<F>, refusal: &F::Refusal, now_us: i64) -> bool {
        let Submission { id, change } = submission;
        if F::conflict_position(refusal).is_none() || !(id.is_of_client() || self.has_repeated) {
            return false;
        }
        let lacks_ids = self.recent.has_gap_after(F::seen_position(change), now_us);
        // The leader that has given the client its position can return, and then the condition may hold.
        let is_known = |epoch: &str, seq| self.numbering.find(epoch, seq).is_some();
        let has_lost_position = self.content.check_positions(change, is_known).is_err();
        self.recent.find(*id).is_some()
            || (lacks_ids && !mutated(StateMutation::MissingIdsIgnored))
            || (has_lost_position && !mutated(StateMutation::LostPositionIsConflict))
    }

    /// Whether the content up to `seq` may be saved.
    ///
    /// If the leader saved a change that no backup has and then crashed, the change would come back with its store,
    /// although the next leader may have refused it in the meantime.
    #[must_use]
    pub fn confirmation(&self, seq: u64) -> Confirmation {
        match &self.role {
            _ if mutated(StateMutation::UnconfirmedSaved) => Confirmation::Confirmed,
            _ if seq < self.withdrawn_at => Confirmation::Withdrawn,
            Role::Leader(leader) if !leader.is_confirmed(&self.placement, self.numbering.last, seq) => {
                Confirmation::Pending
            }
            Role::Leader(_) | Role::Follower(_) => Confirmation::Confirmed,
        }
    }

    /// Changes the content as the leader, without a client. `change` returns whether there was something to do. Other
    /// nodes than the leader do nothing. Returns `false` if the leader has to try again later, because it does not know
    /// all copies yet.
    pub fn change(&mut self, clock: Clock<'_>, change: impl FnOnce(&mut F, Accepted) -> bool) -> bool {
        let Role::Leader(leader) = &self.role else { return true };
        if !leader.is_settled() {
            return false;
        }
        let accepted = self.next(clock);
        if change(&mut self.content, accepted) {
            self.applied(accepted, clock);
            self.update_followers();
        }
        true
    }

    /// Handles a request of another node. The response follows as [`Output::Answer`].
    pub fn request(&mut self, from: &NodeId, request: Request<F>, ticket: Ticket, clock: Clock<'_>) {
        match request {
            Request::Read(known) => self.add_successor(from, known, ticket, clock),
            Request::Update(update) => self.take_update(from, *update, ticket, clock),
            Request::Apply(_) | Request::Follow { .. } if !self.is_leader() => {
                self.outputs.push(Output::Answer(ticket, Answer::NotNow));
            }
            Request::Apply(changes) => self.take_changes(from, changes, ticket, clock),
            Request::Follow { have, has_clients } => self.add_follower(from, have, has_clients, ticket, clock),
        }
    }

    /// Handles the response to a request of this node.
    pub fn answered(&mut self, node: &NodeId, number: u64, answer: Answer<F>, clock: Clock<'_>) {
        match self.role {
            Role::Leader(_) => self.answered_leader(node, number, answer, clock),
            Role::Follower(_) => self.answered_follower(node, number, answer, clock),
        }
    }

    /// A request was not answered in time, or the node could not handle it now. The caller has waited for a moment.
    pub fn failed(&mut self, node: &NodeId, number: u64, clock: Clock<'_>) {
        match self.role {
            Role::Leader(_) => self.failed_leader(node, number, clock),
            Role::Follower(_) => self.failed_follower(number),
        }
    }

    /// Forgets old changes, and makes sure that the leader still sends new ones to this node.
    pub fn refresh(&mut self, clock: Clock<'_>) {
        self.recent.expire(clock.now_us);
        match self.role {
            Role::Leader(_) => self.refresh_followers(clock),
            Role::Follower(_) if self.has_clients => self.follow(),
            Role::Follower(_) => {}
        }
    }

    /// This node did not run for a while. The others may have continued without it.
    pub fn resumed(&mut self, clock: Clock<'_>) {
        match &mut self.role {
            Role::Leader(_) => self.read_again(clock),
            Role::Follower(_) if self.is_mirror => {}
            Role::Follower(following) => {
                following.restart();
                self.follow();
            }
        }
    }

    /// Whether this leader has merged another copy since the last call. That copy can contain records and cursors of
    /// clients that are gone.
    pub fn take_new_copy(&mut self) -> bool {
        std::mem::take(&mut self.has_new_copy)
    }

    /// Whether clients wait until the copies of other nodes are read.
    #[must_use]
    pub fn is_reading_copies(&self) -> bool {
        matches!(&self.role, Role::Leader(leader) if !leader.is_settled())
    }

    /// Continues with saved content.
    pub fn restore(&mut self, update: Update<F>, clock: Clock<'_>) {
        let update = update.restored();
        match self.role {
            Role::Leader(_) => {
                self.absorb(update, clock);
                self.update_followers();
            }
            Role::Follower(_) => self.restore_follower(update, clock),
        }
    }

    /// Takes the ids of content that includes this copy. Call it before the position changes.
    fn take_ids(&mut self, update: &Update<F>, merged_at: Option<u64>) {
        if let Some(gap) = update.gap() {
            let own = self.numbering.last;
            self.recent.fill_gap(&update.recent, gap, update.last.seq);
            self.recent.add_gap(gap, if own.epoch == update.last.epoch { own.seq } else { 0 });
        }
        self.recent.add_all(&update.recent, merged_at, update.last_at_us);
    }

    /// Takes missing ids from content that this copy includes.
    fn take_older_ids(&mut self, update: &Update<F>) {
        if let Some(gap) = update.gap().filter(|_| update.last.epoch == self.numbering.last.epoch) {
            self.recent.fill_gap(&update.recent, gap, update.last.seq);
        }
    }

    /// The response to a request of the leader.
    fn have(&self, copy: Option<Box<Update<F>>>) -> Answer<F> {
        Answer::Have { position: self.numbering.last, has_clients: self.has_clients, copy }
    }

    fn ask(&mut self, node: &NodeId, request: Request<F>) -> u64 {
        self.last_request += 1;
        self.outputs.push(Output::Ask { node: node.clone(), number: self.last_request, request });
        self.last_request
    }

    /// Gives access to the content for work that does not change its meaning, such as compaction.
    pub fn maintain<R>(&mut self, maintain: impl FnOnce(&mut F) -> R) -> R {
        maintain(&mut self.content)
    }

    /// Notes that the store has everything up to a position.
    pub fn saved(&mut self, seq: u64) {
        self.content.saved(seq);
    }

    /// The position and the ids of the newest changes, with an empty content. The store keeps this beside the content.
    #[must_use]
    pub fn position_only(&self) -> Update<F> {
        let (last, last_at_us) = (self.numbering.last, self.last_at_us);
        let past = Some(self.numbering.past.iter().copied().collect());
        Update { after: None, last, past, part: F::default().everything(), recent: self.recent.newest(), last_at_us }
    }

    /// The whole content.
    #[must_use]
    pub fn everything(&self) -> Update<F> {
        Update {
            after: None,
            last: self.numbering.last,
            past: Some(self.numbering.past.iter().copied().collect()),
            part: self.content.everything(),
            recent: self.recent.all(),
            last_at_us: self.last_at_us,
        }
    }
}

/// The time, and the epochs of this node.
#[derive(Debug, Clone, Copy)]
pub struct Clock<'a> {
    /// Microseconds since the Unix epoch.
    pub now_us: i64,
    /// The monotonic time.
    pub now: Instant,
    /// Opens the epochs of this node.
    pub epochs: &'a EpochClock,
}

#[cfg(test)]
mod tests;
