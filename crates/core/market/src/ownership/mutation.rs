//! Deliberate bugs in how a symbol changes its owner.

tickwire_faults::mutations! {
    /// A deliberate bug in how a new epoch continues from the values that clients have seen. The simulator must find each of them.
    TakeoverMutation:

    /// A new owner shows its replica at once.
    ReplicaShownAtOnce,
    /// A node does not answer a claim with the value that it has shown.
    ShownValueUnreported,
    /// A node delivers late updates of the former owner after it has reported its value.
    FormerOwnerFollowed,
    /// A new owner shows any quote at once, even a repetition of an old one.
    RepeatedQuoteShown,
    /// A new owner hands a symbol over while it waits for the values of other nodes.
    WithheldSymbolHandedOver,
    /// A node accepts the snapshot of an owner that does not know its newer value yet.
    OlderSnapshotAccepted,
}

tickwire_faults::mutations! {
    /// A deliberate bug of the owner of a symbol. The simulator must find each of them.
    OwnerMutation:

    /// An owner fills the room of another node again while its earlier symbols are still on their way there.
    MovingSymbolsUncounted,
    /// The time limit of a handover begins only when the handover to the node before has ended.
    HandoverTimeoutsAddUp,
    /// A new node opens symbols before its peers know that it is ready.
    OpenedBeforePeersKnow,
    /// A former owner does not tell a peer that a node which is dead now had taken the symbol.
    ClaimOfDeadOwnerUntold,
    /// The clients of a new owner miss a status that the handover has overtaken.
    StatusInFlightLost,
    /// A node that gets a symbol does not wait for the quotes that it has forwarded before.
    NewOwnerOvertakesItsQuotes,
    /// A node fetches missed updates without the status that has followed them.
    StatusOfGapLost,
    /// A node takes the snapshot of a node that was replaced during the request.
    GoneOwnerFollowed,
}
