//! How late records and notices travel between nodes.

pub(crate) mod wire;

tickwire_faults::mutations! {
    /// A deliberate bug in how the recency of a value travels between nodes. The simulator must find each of them.
    RecencyMutation:

    /// A forwarded record loses its delay.
    DelayNotForwarded,
    /// A replica changes only with a new update.
    NoticeNotReplicated,
    /// The value that clients have seen replaces a replica together with its recency.
    RecencyOfReplicaLost,
    /// A node that catches up takes a newer update for a live one.
    NewerUpdateTakenForLive,
    /// The last status of a former owner stays in force although the new owner's has overtaken it.
    StatusNotRepeated,
    /// A late book is live after a move.
    DelayOfBookNotHandedOver,
    /// After a move, bid and ask count as being as recent as the last price.
    AgeOfSidesNotHandedOver,
    /// The replica of a computed value ignores a change in the status of its inputs.
    RevisedInputsIgnored,
}
