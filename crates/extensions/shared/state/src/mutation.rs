//! Deliberate bugs in the rules for conditions and followers. They compile to nothing in a release.

tickwire_faults::mutations! {
    /// A deliberate bug in the replies to conditional changes, or in the updates for followers. The simulator must find
    /// each of them.
    StateMutation:

    /// A reply does not wait for the tick of the event that contains its change.
    ReplyBeforeEvent,
    /// A follower passes on a conflict before its copy has the record that the conflict names.
    ConflictBeforeCopy,
    /// A follower that becomes the leader replies before it has read the changes that the former leader has confirmed.
    ReplyBeforeReading,
    /// The store gets no ids of recent changes.
    IdsUnsaved,
    /// A node that lacks ids does not get them from copies whose positions it knows.
    IdsOfKnownCopiesIgnored,
    /// A repeated change is a conflict although the node lacks the ids that would tell.
    MissingIdsIgnored,
    /// A repeated change is a conflict although a lost leader can still return with it.
    LostPositionIsConflict,
    /// A leader saves changes before the backups have them.
    UnconfirmedSaved,
    /// A new leader prefers the rows of the shared store to the copy of a node with the same position.
    StoreBeforeNodes,
    /// A late request to follow, from the time before the first client of its node, ends the updates for that node.
    LateRequestEndsUpdates,
    /// A follower ignores the changes in the response to a request that it has replaced.
    LateAnswerIgnored,
    /// A merge keeps the position of a record that the other side has at another one.
    MergeKeepsEarlierPosition,
    /// A record whose creation was taken back counts as dropped at that time, and removes an earlier one of another
    /// leader.
    WithdrawnRecordWins,
}
