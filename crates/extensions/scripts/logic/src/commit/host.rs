//! The I/O that the commit protocol needs. A node and the simulator each implement it.

use tickwire_faults::mutated;

use super::CommitMutation;
use crate::StateReader;

/// A state's leader remembers the id of a change for at least this long, and so recognizes retries.
const ID_KEEP_US: i64 = 18_000_000;

/// The shared states of one node, by their topics.
pub trait StateHost: StateReader {
    /// Microseconds since 1970.
    fn now_us(&self) -> i64;

    /// A number that no node has used.
    fn new_id(&mut self) -> u64;

    /// Retries a change until the state's leader answers, and returns its position. Afterwards, this node's copy shows
    /// the change, or the one with which it conflicts.
    fn write(&mut self, write: Write<'_>) -> impl Future<Output = Result<u64, CommitError>> + Send;

    /// The keys of [`TURNS_STATE`](super::TURNS_STATE).
    fn ticket_keys(&self) -> Vec<String>;

    /// Waits until the tickets may have changed since the last call.
    fn tickets_changed(&mut self) -> impl Future<Output = ()> + Send;

    /// Reports the outcome of a commit that another task had left unfinished.
    fn recovered(&mut self, ticket: &str, result: Result<(), CommitError>);
}

/// The change of one state.
#[derive(Debug, Clone, Copy)]
pub struct Write<'a> {
    /// The topic of the state.
    pub topic: &'a str,
    /// The change as `PATCH /v1/state` takes it.
    pub json: &'a str,
    /// Its id, if other nodes can repeat it.
    pub id: Option<u128>,
}

/// Why changes are not confirmed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommitError {
    /// A record of this topic has changed since it was read. Nothing is applied.
    Conflict(String),
    /// A state does not take its change. Nothing is applied.
    Refused {
        /// The topic of the state.
        topic: String,
        /// A stable code of `docs/codes.md`.
        code: &'static str,
        /// The cause.
        message: String,
    },
    /// Some or all changes may be applied.
    Unknown,
}

impl Write<'_> {
    /// Writes a change that was first attempted at `since_us` or later. Once the leader may have forgotten its id, a
    /// conflict can be with that first attempt, so the outcome is unknown.
    pub(super) async fn send(self, host: &mut impl StateHost, since_us: i64) -> Result<u64, CommitError> {
        let result = host.write(self).await;
        let is_late = host.now_us() - since_us > ID_KEEP_US && !mutated(CommitMutation::LateConflictTrusted);
        match result {
            Err(CommitError::Conflict(_)) if is_late => Err(CommitError::Unknown),
            result => result,
        }
    }
}
