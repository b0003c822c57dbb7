//! Deliberate bugs in the reading of partitions.

tickwire_faults::mutations! {
    /// A deliberate bug in the assignment of partitions, or in the acknowledgement of records. The simulator must find
    /// each of them.
    SourceMutation:

    /// A node leaves partitions to nodes that do not have the feed.
    AllNodesAreReaders,
    /// A node starts to read before the former reader has committed and stopped.
    FormerReaderNotAwaited,
    /// A node starts to read before the other nodes know that it has the feed.
    StartsUnannounced,
    /// The first offset is not committed before the first record is offered.
    StartNotCommitted,
    /// Quotes that a busy or silent owner has not accepted are skipped.
    RefusedQuotesSkipped,
    /// A record is acknowledged before the log of the reader has it.
    OwnLogNotAwaited,
    /// A record is acknowledged before the logs of other owners have it.
    OwnersNotAwaited,
    /// The quotes of a dead owner count as logged.
    LostQuotesNotRepeated,
    /// The reader does not log the quotes of an owner that has no log.
    OwnerWithoutLogTrusted,
    /// A node that cannot open a partition does not leave it to the others.
    UnreadablePartitionKept,
    /// The next reader of a partition does not learn which record the former one has read last.
    BookmarksNotShared,
}
