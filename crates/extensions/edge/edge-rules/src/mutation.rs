//! Deliberate bugs in the rules between a site and the core.

tickwire_faults::mutations! {
    /// A deliberate bug in the rules between a site and the core. The simulator must find each of them.
    #[non_exhaustive]
    EdgeMutation:

    /// Values stay live when the line is cut.
    CutUnmarked,
    /// The update after a cut stands only for itself.
    GapUnexplained,
    /// The core does not count the updates that it merges.
    MergedUncounted,
    /// A new link begins without the topics that the site has followed before.
    InterestForgotten,
    /// The value of a node that is behind counts as live.
    OlderValueLive,
    /// A client that is ahead of the edge node gets its older value.
    AheadAnswered,
    /// A link that has fallen silent is kept.
    SilenceIgnored,
    /// The second uplink does not take over.
    StandbyUnused,
    /// The core publishes repeated messages again.
    RepeatsPublished,
    /// Two links of a site publish the same batch at the same time.
    ClaimIgnored,
    /// The core sends frames however many the site has not confirmed.
    LineFlooded,
    /// Updates that have waited for a narrow line are sent one by one.
    WaitingUnmerged,
    /// The age of a value lacks the time that it has waited on the line.
    LineDelayIgnored,
    /// Values stay live on a line that is far behind.
    LateValueLive,
    /// A core that has started without its values removes those of the site.
    EmptyCoreBelieved,
    /// The messages of a restored folder get the identities of earlier ones.
    RunIgnored,
    /// Has no effect. It remains for programs that name it.
    DisconnectRepeated,
    /// Has no effect. It remains for programs that name it.
    SecondDisconnectMissed,
    /// Has no effect. It remains for programs that name it.
    DisconnectByClock,
}
