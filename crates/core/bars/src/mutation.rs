//! Deliberate bugs that count a trade twice, or lose it without a sign.

tickwire_faults::mutations! {
    /// A deliberate bug in how trades move between nodes. The simulator must find each of them.
    TradeMutation:

    /// A symbol moves without its remembered trades.
    TradesNotHandedOver,
    /// The times of forgotten trades stay at the former owner.
    HorizonNotSent,
    /// The next owner continues the epoch of a lost one.
    EpochContinuedAfterCrash,
    /// A node passes trades on to its clients although earlier ones are missing.
    MissingTradesSkipped,
    /// A node does not ask the owner about a symbol that has become quiet.
    QuietSymbolUnchecked,
    /// A new keeper gets only the newest trades.
    EarlierTradesNotReplicated,
    /// A new trade is acknowledged before it is committed.
    EarlyAnswer,
    /// A duplicate is acknowledged before its original is committed.
    EarlyDuplicate,
    /// Bars are saved before their trades are committed.
    EarlySave,
    /// The replay begins one record after the head.
    ReplaySkipsFirst,
    /// A new owner takes archived bars that are ahead of its head, and replays their trades too.
    ArchiveAheadOfHead,
    /// A new owner does not ask the other nodes for their copies of the trades.
    SurveySkipped,
    /// The trades of the side that has lost a symbol are not submitted again.
    ForkDropped,
    /// They are all submitted again, including those that both sides have.
    ForkCountsTwice,
    /// An owner shows its day while it has only the last price of the other side, and not the trades.
    ForkNotAwaited,
    /// An owner merges the save of another one at once, instead of waiting for its ledger.
    RivalNotAwaited,
}
