//! Deliberate bugs in the protocols between nodes. Each one replaces one line of correct code.

/// Declares mutations and lists them, so that a test can check that each one is tried.
/// A list of mutations. [`mutations!`](crate::mutations) defines one.
pub trait MutationKind: Copy + 'static {
    /// The position of the mutation in its list.
    fn index(self) -> usize;
}

/// Defines an enum of mutations, with the constant `ALL`.
#[macro_export]
macro_rules! mutations {
    ($(#[$attribute:meta])+ $kind:ident: $($(#[doc = $doc:literal])+ $name:ident,)+) => {
        $(#[$attribute])+
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum $kind {
            $($(#[doc = $doc])+ $name,)+
        }

        impl $kind {
            /// All mutations.
            pub const ALL: &[Self] = &[$(Self::$name),+];
        }

        impl $crate::MutationKind for $kind {
            fn index(self) -> usize {
                self as usize
            }
        }
    };
}

mutations! {
    /// A deliberate bug in the way that nodes form a cluster. The simulation of the real mesh must find each of them.
    MeshMutation:

    /// A starting node waits for a living peer no longer than for an address at which nothing answers.
    LivingPeerNotAwaited,
    /// A node is refused as long as a later incarnation of its name is remembered, even a dead one.
    EarlierIncarnationRefused,
    /// Only the node with the lower name opens a link, even if it cannot reach the other one.
    OnlyLowerNameOpens,
}

mutations! {
    /// A deliberate bug in how symbols move to the node where their quotes arrive. The simulator must find each of them.
    AttractionMutation:

    /// A node hands an attracted symbol back to its preferred owner at once.
    AttractedHandedBack,
    /// A node keeps an attracted symbol although its quotes no longer arrive there.
    AttractedForGood,
    /// A node keeps its attracted symbols when it drains.
    AttractedNotDrained,
    /// A node attracts symbols however many it has.
    AttractionUnbounded,
    /// A symbol moves although the quotes of its publisher arrive at changing nodes.
    AttractedByAnyQuote,
    /// The followers of a symbol are not told that it will move.
    MoveUnannounced,
}

mutations! {
    /// A deliberate bug. The simulator must find each of them.
    Mutation:

    // Market.
    /// The next owner uses the last sequence number again.
    SeqAgain,
    /// The handover of a symbol leaves out its ring of recent updates.
    NoRing,
    /// The handover of a symbol leaves out the ids of its last quotes, so a repeated quote counts as new.
    NoIds,
    /// The handover of a symbol leaves out the last sequence number of each publisher.
    NoMarks,
    /// An owner sends no values to the replica nodes.
    NoCopies,
    /// An owner sends no values to the replica node in another zone.
    OneHeir,
    /// A replica node keeps the first value of an epoch instead of the newest one.
    FirstCopyStays,
    /// A node removes its replicas as soon as another node should have them.
    ReplicasRemovedEarly,
    /// A value that arrives after the removal of its symbol stays.
    ForgottenOnce,
    /// A node keeps the values that it has loaded from its disk to itself.
    SavedValuesKept,
    /// A node that loads saved values does not note their epochs.
    SavedEpochsIgnored,
    /// Quotes do not wait for earlier ones that the old owner may send back.
    NoDetour,
    /// A new owner accepts quotes although it has refused earlier ones that will be sent again.
    RefusedQuotesOvertaken,
    /// Quotes of a symbol without an owner do not wait for earlier ones that went to another node.
    UnclaimedQuotesOvertaken,
    /// New quotes do not wait for earlier ones that a node that has left may send back.
    QuotesOfGoneOwnersOvertaken,
    /// Clients that joined a symbol before it had an owner are not told that it is live.
    JoinedWithoutOwnerForgotten,
    /// An owner does not repeat the claims to symbols whose last updates went through other nodes.
    RelayedUnconfirmed,
    /// A handover without an answer counts as refused. The old owner continues, although the next one may have started.
    SilenceIsRefusal,
    /// The last received claim wins instead of the highest one.
    LastClaimHolds,
    /// A node ignores that others know a later claim of it.
    OwnClaimForgotten,
    /// Nodes do not check whether an owner has published more than its link delivered.
    NoDoubt,
    /// A node that takes over a symbol does not tell its clients that the value is live again.
    TakenOverInSilence,
    /// After a reconnect, a peer does not report symbols that it no longer owns. They stay marked as stale.
    DimmedForGood,

    // Publish/subscribe.
    /// A new epoch only uses the node's own clock and ignores the epochs of other nodes.
    ClockAlone,
    /// Peers learn the interest of a node when they are linked, but no later additions.
    InterestLost,
    /// A new owner does not learn which nodes follow its symbols.
    NewOwnerUntold,
    /// An owner does not tell new followers the newest sequence number.
    NewFollowerUnconfirmed,
    /// The interest of a peer is kept after the peer is gone.
    DeadPeerInterestKept,
    /// A node forgets the values that its clients got in the snapshots of joins.
    SnapshotForgotten,
    /// Updates that arrive too early are delivered at once.
    EarlyShown,
    /// `n` is one too high.
    CountedTwice,

    // Cluster membership.
    /// Nodes are compared by name only, so an old incarnation is accepted.
    FormerLife,
    /// Dead nodes are forgotten at once, so late messages about them bring them back.
    NoMemory,
    /// Goodbyes are ignored, so nodes that leave are only removed after the timeout.
    GoodbyeUnheard,
    /// Peers that lost their link to a node still count as evidence that it is alive.
    LostLinksStay,
    /// Messages of an indirect link are accepted after its end.
    EndedLinkHeard,
    /// A direct link begins although the indirect one to the same node has not ended.
    IndirectLinkStays,

    // Presence.
    /// A node accepts a peer's presence slice although earlier ones are missing.
    PresenceGapIgnored,
    /// A node does not record removed presence entries.
    PresenceRemovalForgotten,
    /// The presence entries of a dead node are kept.
    PresenceGhosts,
    /// An updated presence entry exists twice.
    PresenceReplacedStays,

    // Shared state.
    /// Clients get the reply to a change before the backups have it.
    ConfirmedEarly,
    /// A new home does not read the copies of the other nodes.
    CopiesUnread,
    /// A change that is sent again is applied again.
    ChangeRepeated,
    /// The home ignores the copies of the other side of a split.
    SplitUnmerged,
    /// A follower keeps records that the home has dropped long ago.
    DroppedKept,
}
