//! Deliberate bugs in the rules of the gateway.

tickwire_faults::mutations! {
    /// A deliberate bug in the rules of the CoAP gateway. The simulator must find each of them.
    CoapMutation:

    /// A retransmitted request is published again.
    RepeatPublished,
    /// The message that an observer has not acknowledged leaves the session when the observation ends.
    UnacknowledgedDropped,
    /// A message in blocks leaves the session when its first block is acknowledged.
    FirstBlockFinishes,
    /// Each address counts as verified.
    AddressTrusted,
    /// A notification is not retransmitted to the address at which the client was heard last.
    NewAddressIgnored,
    /// Each request moves the session to the node that gets it.
    RequestMovesSession,
    /// A node leaves a client to its holder although that node is gone.
    LostHolderTrusted,
    /// A holder does not ask whether other nodes have heard a client that seems silent.
    HeardElsewhereIgnored,
    /// A logout ends the session, but the token stays valid.
    LoginOutlivesLogout,
    /// All addresses of a login share one upload to a topic.
    UploadsShared,
    /// A first block replaces the upload that its endpoint is still sending.
    UploadReplaced,
    /// The Observe numbers follow the clock.
    NumbersFollowClock,
    /// The next holder continues right after the Observe number in the record.
    NumbersNotSkipped,
    /// A renewed observation gets a retained message that is older than its last notification.
    SupersededRetainedSent,
    /// The record of a login does not have the message ids that its client has got.
    UsedIdsNotSaved,
    /// A request does not make the node repeat an unanswered notification.
    WakingIgnored,
    /// A holder keeps other nodes from a client that does not answer it.
    OverdueSessionHeld,
    /// The renewal of one observation at another node ends the other observations.
    RenewalEndsOthers,
}
