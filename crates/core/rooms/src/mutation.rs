//! Deliberate bugs in the rules of rooms.

tickwire_faults::mutations! {
    /// A deliberate bug in the rules of rooms. The simulator must find each of them.
    RoomMutation:

    /// A node orders a message itself if its queue to the home is full.
    OrderedDespiteFullLane,
    /// A node orders a message itself if it has no link to the living home.
    OrderedDespiteLivingHome,
    /// The home acknowledges a message that no other node has.
    AcknowledgedAlone,
    /// A node acknowledges a forwarded message without adding it to its replica.
    ForwardedMessageNotKept,
    /// A home continues its epoch after a pause or a broken link.
    EpochContinued,
    /// A message is delivered although earlier ones are missing.
    GapIgnored,
    /// Replicas are not compared after a link was down.
    NoCatchUp,
    /// A message with an earlier position is delivered after later ones.
    LateMessageDelivered,
    /// Members are not interrupted for a message with an earlier position.
    LateMessageSilent,
    /// Members are not interrupted for a missing message that no history keeps.
    UnkeptMessageSilent,
    /// A fetched message is also delivered to its sender.
    OwnMessageReturned,
    /// The reply to a join contains messages that wait for earlier ones.
    HeldMessagesInReply,
    /// The home does not ask other nodes for their messages.
    CopiesUnread,
    /// The home ignores that another node names messages that it lacks.
    OfferIgnored,
    /// The home does not inform its followers about messages from other nodes.
    FollowersUninformed,
    /// A former home does not offer its messages to the new one.
    HistoryLeftBehind,
    /// A former home answers a follower only after a round with the new home, which may wait for that answer.
    FormerHomeWaits,
    /// A failed comparison is not repeated.
    NoRetry,
    /// A node is not informed about broadcasts that did not fit into its lane.
    DropsUnreported,
    /// A room does not fetch the messages that did not fit into the queue of relayed messages.
    RelayOverflowIgnored,
    /// Members of rooms without a history are not interrupted when a link breaks.
    LostLinkSilent,
    /// Members of rooms without a history are not interrupted when a node returns.
    NewLinkSilent,
    /// Members are interrupted although a node has left after its last message.
    FarewellIgnored,
    /// A node accepts messages before it knows the other nodes.
    AcceptedWhileJoining,
    /// A history keeps slices of another node's answer.
    AnswerPinned,
}
