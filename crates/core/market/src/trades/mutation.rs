//! Deliberate bugs that count a trade twice, or lose it without a sign.

tickwire_faults::mutations! {
    /// A deliberate bug in how trades move between nodes. The simulator must find each of them.
    TradeMutation:

    /// A symbol moves without its remembered trades.
    TradesNotHandedOver,
    /// The times of forgotten trades stay at the former owner.
    HorizonNotSent,
    /// Replica nodes get no trades.
    TradesNotReplicated,
    /// The next owner continues the epoch of a lost one.
    EpochContinuedAfterCrash,
    /// A node passes trades on to its clients although earlier ones are missing.
    MissingTradesSkipped,
    /// A node does not ask the owner about a symbol that has become quiet.
    QuietSymbolUnchecked,
    /// Has no effect. It remains for programs that name it.
    CorrectionSentToOlderNode,
    /// Has no effect. It remains for programs that name it.
    TradesLeftToOlderNode,
    /// After a split, the bars of both sides are added up with their common trades.
    OverlapKept,
    /// A new replica node gets only the newest trades.
    EarlierTradesNotReplicated,
}
