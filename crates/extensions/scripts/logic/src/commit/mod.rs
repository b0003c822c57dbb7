//! The commit protocol, by which the calls on all nodes change shared states: each call completely and once, or not at
//! all.
//!
//! A node adds its waiting calls to a [`Draft`], and writes one change for each state, on the condition that the
//! records which the calls read are unchanged. To change several states, or after conflicts, it first waits for its
//! [`Turn`], which is a lock on these states. A [`Receipt`] keeps two nodes from making the same call. A [`StateHost`]
//! does the I/O.

mod draft;
mod host;
mod receipt;
mod timer;
mod turn;

pub use self::{
    draft::{Draft, Position, Read, Step},
    host::{CommitError, StateHost, Write},
    receipt::Receipt,
    timer::{Due, TIMER_KEY, Timer},
    turn::{TURNS_STATE, Ticket, Turn},
};

tickwire_faults::mutations! {
    /// A deliberate bug in the way that calls change states. The simulator must find each of them.
    CommitMutation:

    /// The result of a call counts although a record has changed since the call has read it.
    OldReadAccepted,
    /// A node does not wait for earlier tickets.
    TurnNotAwaited,
    /// The ticket of a lost node is removed with its unfinished changes.
    PlanAbandoned,
    /// The first state stays changed when the second one refuses.
    NoUndo,
    /// A conflict counts as a refusal although the leader may have forgotten an earlier attempt.
    LateConflictTrusted,
    /// A call applies although another node has made it.
    ReceiptIgnored,
    /// A timer continues at the present time after a failover.
    MissedTimesDropped,
}
