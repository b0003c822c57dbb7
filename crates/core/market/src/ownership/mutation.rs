//! Deliberate bugs that let clients see an older value after a newer one.

tickwire_faults::mutations! {
    /// A deliberate bug in how a new epoch continues from the values that clients have seen. The simulator must find each of them.
    #[non_exhaustive]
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
