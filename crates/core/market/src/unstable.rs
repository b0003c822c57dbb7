//! Items that only the crates of Tickwire use. They may change in any release.

pub use tickwire_quotes::{
    Auction, BarBody, BarCalendar, BarRow, BarTimes, BodyNotes, Book, BookBudget, BookFields, BookKind, BookRecord,
    BooksConfig, CUSTOM_CODE_PREFIX, ComputedKind, ComputedTerms, DELAY_MIN, DayFigure, FieldNames, FileOptions,
    InputAge, Level, NamedFields, Notice, PriceRange, PriceStep, Recency, RecordOrigin, SignedSymbols, TableBar,
    TradingStatus, ViewShape, add_delay, copy_publisher, decode_body, decode_file, decode_signed_publish,
    describe_file, internal::write_integer, read_bar_body, rename_reserved_publishers,
};

#[cfg(feature = "testing")]
pub use crate::bars::worker::stepped::stepped_bars;
pub use crate::{
    acquired::{AcquiredSymbols, ReadAt},
    aggregator::SymbolSummary,
    bars::{
        acquiring::{RowOrigin, StoresRead, saved_second},
        age::without_expired,
        imported::{BarImport, ImportCounts, ImportLevel, ImportedRow, ImportedSeries, RecentImports},
        prices::BuiltSeries,
        row_union::ArchivedRow,
        shortage::{BarsMemory, Shortage, is_overflow_full},
    },
    batch::FullReport,
    books::{
        BookMutation,
        follower::BookFollower,
        reading::{BookAnswer, BookQuery, BookReading, StaleReason},
    },
    calendar::dates::{first_bar_of_day, parse_day, start_of_day},
    delays::{
        COPY_PREFIX, CopyMutation, Delays,
        closed_bars::{ClosedBars, OpenBar, Progress, SeriesProgress},
        names_copies,
        notes::{NoteReader, Noted},
    },
    halt::{Halt, HaltMutation, WithHalt, add_halt, status_json, wire::halt_from_wire},
    history_share::HistoryShare,
    instruments::{
        Contract, Expiry, ExpiryError, Instrument, InstrumentColumns, Instruments, InstrumentsError, InstrumentsFile,
        Right, SplitRatio, Splits,
    },
    market::{
        listing::{CHECK_SYMBOL, is_discoverable},
        signs::OlderEdge,
        summaries::ChangeInterest,
        trade_log::UnloggedTrades,
    },
    recency::RecencyMutation,
    statistics::{
        day::{TradingDay, TradingDays},
        session::{SessionState, end_of_bar},
    },
    summary::{DayRules, SummaryMutation, due::DueSummaries},
    tap::BarsTap,
    trades::{
        prices::{trade_batch_prices, trade_batch_topic},
        range::{TradeRange, TradeRangeQuery},
    },
};

tickwire_faults::mutations! {
    /// A deliberate bug of a node that has only a part of what was saved. The simulator must find each of them.
    #[non_exhaustive]
    RecoveryMutation:

    /// A node without a replica takes a symbol over without its row in the shared store.
    RowsOfLostOwnerUnread,
    /// A trade counts although it may be among saved ones that are not here yet.
    UncheckedTradeCounts,
    /// The first node of a cluster shows the values of its own folder at once.
    FirstFolderShown,
    /// A node does not send its saved trades to an owner with a newer value.
    TradesOfOlderValueKept,
    /// A last price at the first node hides the bid and ask of the other folders.
    SavedSidesDropped,
    /// A value from an owner that knew no trades erases the last price.
    LastPriceErased,
    /// A node that drains or hands a symbol over leaves it to the owner to tell the next heir of the counted trades.
    NextHeirUntold,
    /// A joining node offers the saved values of its own symbols to a node that is ready a moment sooner.
    OwnValuesOffered,
    /// A node stops waiting for the other folders while their nodes are still joining.
    JoiningNodeNotAwaited,
    /// A value that has got its saved parts competes with its earlier version by their ages.
    CompletedValueSeemsOlder,
    /// A joining node keeps its saved values from a node with a new folder, which does not wait for them.
    ValuesKeptFromNewNode,
}

tickwire_faults::mutations! {
    /// A deliberate bug in how bars are saved and loaded. The simulator must find each of them.
    #[non_exhaustive]
    HistoryMutation:

    /// A new owner reads only its own store.
    OtherStoresUnread,
    /// A save replaces a row without reading it.
    UnreadRowReplaced,
    /// A bar of quotes is added to its own saved copy.
    SavedCopyAdded,
    /// An owner takes its restored bars for complete although a store is absent.
    PartialPastTrusted,
    /// A long bar that was continued from an outdated copy stays smaller than its shorter bars.
    LongBarNotRebuilt,
}

tickwire_faults::mutations! {
    /// A deliberate bug of the owner of a symbol. The simulator must find each of them.
    #[non_exhaustive]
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

tickwire_faults::mutations! {
    /// A deliberate bug in the copies of imported bars. The simulator must find each of them.
    #[non_exhaustive]
    ImportMutation:

    /// A reader takes the copy of a row that arrives last.
    LastCopyWins,
    /// An owner whose clock is behind does not raise the version of a row.
    VersionFromClock,
}

tickwire_faults::mutations! {
    /// A deliberate bug in how one node gathers the symbols of a publisher behind a load balancer. The simulator must find each of them.
    #[non_exhaustive]
    HomeMutation:

    /// A symbol moves to any node that gets some of its quotes.
    GatheredByAnyNode,
    /// The home also takes the symbols of a feed that has the same key and keeps its node.
    PinnedSymbolsGathered,
    /// Gathered symbols scatter while the load balancer leaves their home out.
    SpreadSymbolsExpire,
    /// The node that has gathered symbols while their home was down keeps them for good.
    FormerHomeKeepsSymbols,
    /// A symbol with two publishers moves between their homes again and again.
    HomesTakeTurns,
}

tickwire_faults::mutations! {
    /// A deliberate bug in how a node asks an owner for the snapshots of very many joins. The simulator must find each of them.
    #[non_exhaustive]
    StormMutation:

    /// All requests are sent at once.
    JoinsFillTheLane,
    /// The time that a request waits behind others counts as silence of the owner.
    BusyOwnerTakenForDead,
}

tickwire_faults::mutations! {
    /// A deliberate bug in how nodes keep signed prices from older readers. The simulator must find each of them.
    #[non_exhaustive]
    SignMutation:

    /// A node takes a signed price although an older edge node is linked to its peer.
    EdgesOfPeersIgnored,
    /// A node that starts later does not learn that the cluster has signed prices.
    NewPeerUntold,
}

/// The code for a trade whose owner has not opened its store.
pub const STORE_NOT_OPEN: &str = "store_not_open";
