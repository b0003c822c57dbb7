//! Trading halts: the state that an owner keeps, and the forms in which readers get it.

pub(crate) mod wire;

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tickwire_pubsub::json::append_members;

use crate::{Status, dedupe::PublisherMarks};

tickwire_faults::mutations! {
    /// A deliberate bug in how a trading halt travels between nodes. The simulator must find each of them.
    HaltMutation:

    /// A halt or a resumption reaches the replica only with the next price.
    HaltNotReplicated,
    /// The replica with the newest price also decides whether trading is halted.
    HaltFollowsValue,
    /// An owner ignores the halts and resumptions that another owner has accepted.
    OtherOwnerIgnored,
    /// A new owner does not know the numbers of earlier halts and resumptions.
    NumbersNotCopied,
    /// A node that loses the link to an owner tells its clients a status without the halt.
    HaltEndsWithLink,
}

/// A trading halt that is in force.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Halt {
    /// The publisher's reason, which may be empty.
    pub reason: String,
    /// When the halt began, in microseconds since the Unix epoch.
    pub since_us: i64,
}

impl Halt {
    /// The halt in the payload of a status or a snapshot.
    #[must_use]
    pub fn in_payload(json: &[u8]) -> Option<Arc<Self>> {
        #[derive(Deserialize)]
        struct Payload {
            halt: Option<Arc<Halt>>,
        }
        serde_json::from_slice::<Payload>(json).ok()?.halt
    }
}

/// Appends the member `halt` to a JSON object, if there is a halt.
#[inline]
#[must_use]
pub fn add_halt(object: Bytes, halt: Option<&Halt>) -> Bytes {
    let Some(halt) = halt else { return object };
    let mut out = Vec::new();
    append_members(&mut out, &object, |out| out.extend(format!("\"halt\":{}", serde_json::json!(halt)).bytes()));
    out.into()
}

/// The payload of `status`. Devices receive only values, so a status reaches them only if it repeats the `quote`.
#[must_use]
pub fn status_json(status: Status, quote: Option<&[u8]>, halt: Option<&Halt>) -> Bytes {
    let Some(quote) = quote else { return add_halt(status.to_json(), halt) };
    let mut out = Vec::new();
    append_members(&mut out, &status.to_json(), |out| out.extend(b"\"quote\":".iter().chain(quote)));
    add_halt(out.into(), halt)
}

/// The result of the last halt or resumption of a symbol. It remains after a resumption, so that no older replica can bring the halt back.
#[derive(Debug, Clone, Default)]
pub(crate) struct TradingState {
    pub(crate) halt: Option<Arc<Halt>>,
    /// Orders the states of all owners, whatever their prices are. It is the time of acceptance, raised above the previous version if necessary.
    pub(crate) version: i64,
    /// The publisher's time of the record, if it had one.
    pub(crate) ts: Option<i64>,
    /// Halts have their own marks, because a later price must not turn the retry of a halt into a duplicate.
    pub(crate) marks: PublisherMarks,
}
