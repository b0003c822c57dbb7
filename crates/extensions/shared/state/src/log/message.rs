//! The messages between the copies of a topic.

use std::sync::Arc;

use tickwire_pubsub::{NodeId, Stamp, View};

use crate::{
    fold::Fold,
    numbering::Numbering,
    recent::{ChangeId, Gap},
};

/// The nodes that matter for a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    /// The node that gives changes their order.
    pub leader: NodeId,
    /// The nodes that take over if the leader fails.
    pub backups: Vec<NodeId>,
    /// All other nodes that can have a copy.
    pub others: Vec<NodeId>,
}

impl Placement {
    /// The nodes of a topic. `view` has only nodes that can keep copies. While no node is ready, each one decides
    /// alone.
    #[must_use]
    pub fn new(view: &View, topic: &str) -> Self {
        let leader = view.preferred_owner(topic).unwrap_or(view.local()).clone();
        let backups = view.replica_nodes(topic, &leader).cloned().collect();
        let others = view.members().iter().map(|member| &member.node).filter(|node| *node != view.local());
        Self { others: others.cloned().collect(), backups, leader }
    }
}

impl Default for Placement {
    fn default() -> Self {
        Self { leader: NodeId::new("", 0), backups: Vec::new(), others: Vec::new() }
    }
}

/// Identifies a request that waits for a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// A change with its identity.
#[derive(Debug)]
pub struct Submission<F: Fold> {
    /// Stays the same if the change is repeated.
    pub id: ChangeId,
    /// The change.
    pub change: Arc<F::Change>,
}

impl<F: Fold> Clone for Submission<F> {
    fn clone(&self) -> Self {
        Self { id: self.id, change: Arc::clone(&self.change) }
    }
}

/// The changes that the receiver has missed.
#[derive(Debug)]
pub struct Update<F: Fold> {
    /// The position that the receiver must have. `None`: this is the whole content.
    pub after: Option<Stamp>,
    /// The position of the content with this update.
    pub last: Stamp,
    /// The included positions of former epochs. `None` if the receiver knows them.
    pub past: Option<Vec<Stamp>>,
    /// The content.
    pub part: F::Part,
    /// The ids and positions of recent changes. One entry can be a marker for the ids that the sender lacks.
    pub recent: Vec<(ChangeId, u64)>,
    /// The time of the newest change.
    pub last_at_us: i64,
}

impl<F: Fold> Update<F> {
    /// The positions that the sender's content includes, as far as the update names them.
    pub(super) fn numbering(&self) -> Numbering {
        Numbering { last: self.last, past: self.past.iter().flatten().copied().collect() }
    }

    /// The ids that the sender lacks. `None` if the update does not list all ids that the sender has.
    pub(super) fn gap(&self) -> Option<Gap> {
        Gap::of(&self.recent)
    }

    /// Prepares content that was read from a store. Rows written by 0.3.0 have neither change ids nor a marker for
    /// them, so all their ids count as missing.
    pub(super) fn restored(mut self) -> Self {
        if Gap::of(&self.recent).is_none() {
            self.recent.push(Gap::whole(self.last.seq, self.last_at_us).to_entry());
        }
        self
    }
}

/// Whether the changes up to a position are safe from the failure of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Confirmation {
    /// Other nodes have them, or there are none.
    Confirmed,
    /// A backup lacks some of them.
    Pending,
    /// Some of them may have been withdrawn, because another leader had continued without them.
    Withdrawn,
}

/// A request to another node with the same topic.
#[derive(Debug)]
pub enum Request<F: Fold> {
    /// To the leader: apply these changes in their order.
    Apply(Vec<Submission<F>>),
    /// To the leader: answer with the missing changes, and send all later ones if clients need them.
    Follow {
        /// The position of the asking node.
        have: Stamp,
        /// Whether it has clients on the topic.
        has_clients: bool,
    },
    /// From the leader: continue with this.
    Update(Box<Update<F>>),
    /// From the leader: answer with the whole content, unless these positions include it.
    Read(Numbering),
}

/// The response to a [`Request`].
#[derive(Debug)]
pub enum Answer<F: Fold> {
    /// The positions of the changes, or why they were refused.
    Applied(Vec<Result<u64, F::Refusal>>),
    /// The changes that the follower has missed.
    Missed(Box<Update<F>>),
    /// To the leader: the position of the node.
    Have {
        /// The position of its content.
        position: Stamp,
        /// Whether clients need later updates.
        has_clients: bool,
        /// The whole content, if the leader asked for it and does not include it.
        copy: Option<Box<Update<F>>>,
    },
    /// The nodes do not agree about the leader yet. Ask again after a moment.
    NotNow,
}

/// Something that the caller of a log must do.
#[derive(Debug)]
pub enum Output<F: Fold> {
    /// Send a request, and return the response with this number.
    Ask {
        /// The receiver.
        node: NodeId,
        /// The number for [`answered`](super::Log::answered).
        number: u64,
        /// The request.
        request: Request<F>,
    },
    /// Answer the request of another node.
    Answer(Ticket, Answer<F>),
    /// A change of a client was applied at this position, or refused.
    Reply(Ticket, Result<u64, F::Refusal>),
    /// The content can be shown to a client.
    Ready(Ticket),
}
