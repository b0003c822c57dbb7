//! Deliberate bugs in the rules between an edge node and the core cluster.

tickwire_faults::mutations! {
    /// A deliberate bug in the rules between an edge node and the core cluster. The simulator must find each of them.
    EdgeMutation:

    /// Values stay live during an outage.
    OutageUnmarked,
    /// The first update after an outage does not count the updates that clients have missed.
    GapUnexplained,
    /// The core cluster does not count the updates that it conflates.
    ConflatedUncounted,
    /// A new link begins without the topics that the edge node has followed before.
    InterestForgotten,
    /// The value of a node that is behind counts as live.
    OlderValueLive,
    /// A client that is ahead of the edge node gets its older value.
    AheadAnswered,
    /// A link that has fallen silent is kept.
    SilenceIgnored,
    /// The standby link does not take over.
    StandbyUnused,
    /// The core cluster publishes repeated messages again.
    RepeatsPublished,
    /// Two links of an edge node publish the same batch at the same time.
    ClaimIgnored,
    /// The core cluster sends frames without waiting for confirmations.
    LinkFlooded,
    /// Updates that have waited for a slow link are not conflated.
    WaitingNotConflated,
    /// The age of a value lacks the time that it has waited on the link.
    LinkDelayIgnored,
    /// Values stay live on a link that is far behind.
    LateValueLive,
    /// A core cluster that has started without its values removes those of the edge node.
    EmptyCoreBelieved,
    /// The messages in a restored data directory get the ids of earlier ones.
    RunIgnored,
}
