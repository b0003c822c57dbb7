//! Deliberate bugs in the rules of sessions.

tickwire_faults::mutations! {
    /// A deliberate bug in the rules of sessions. The simulator must find each of them.
    BrokerMutation:

    /// A node acknowledges a message for a session that it has given away, and does not forward it.
    LateMessageAcknowledged,
    /// A node forgets a session that it has given away before the other nodes know the new holder.
    KeyWithdrawnEarly,
    /// Messages are not kept for a node that is away.
    MissedForgotten,
    /// A session is copied for another node while its connection still gets and acknowledges messages.
    SnapshotBeforeClose,
    /// A session does not remember the messages that its client has got.
    FinishedForgotten,
    /// A packet identifier that the client releases after a move counts as received again.
    ReleasedRevived,
    /// A message with QoS 2 that its client repeats at another node gets a new id.
    RepeatedUnderNewId,
    /// Nodes that both have a session do not compare their copies.
    OlderConnectionStays,
    /// A new connection is accepted while the will of the one before is on its way.
    WillAfterAccept,
    /// Of two connections that begin at the same time on different nodes, both are accepted.
    RivalAccepted,
    /// The will of a node that was away gets the present time, although its client may be connected elsewhere.
    WillOfLivingSession,
    /// The retained message that arrives last remains.
    RetainedByArrival,
    /// A retained message that has waited in its socket during a pause of the node gets the present time.
    BacklogIsNew,
    /// Each node with a member of a shared subscription delivers the message.
    TwoMembersServed,
    /// A node never forgets where a session has gone.
    NoteNeverEnds,
    /// The directory key of a session stays when the session ends.
    DirectoryKeyLeaks,
    /// A message that each node has left to the others reaches no member of its shared subscription.
    GroupUnserved,
    /// The messages of a shared subscription end with the session of their member.
    EndedMemberKeepsMessages,
    /// A command goes to the oldest connection of its device.
    OldestConnectionCommanded,
    /// The number of waiting messages is limited for connected clients too.
    CountLimitsConnected,
    /// Messages are repeated on a new connection without regard to its limit of unacknowledged messages.
    RepeatsUnlimited,
    /// A session that should end with its connection continues if a new connection takes it over.
    EndedSessionContinues,
    /// A node that stops does not count the messages that it keeps for absent nodes.
    MissedEndUncounted,
    /// The row of a new session replaces the unsaved deletion of the one before, whose clock may be later.
    DeletionReplaced,
    /// A node that has missed a moving session twice begins an empty one.
    MovingSessionMissed,
    /// A former holder that has forgotten a session does not look for it when a forwarded message comes back.
    EndedForwarderGivesUp,
    /// A node asks for the messages that it has missed a second time, for a session that has returned to it.
    OwnAbsenceFollowed,
    /// The node of a publisher waits for a linked node only half as long as it should.
    LinkedNodeGivenUp,
    /// A full session of a user loses its copy without a count if another session of the user has the message.
    FullUserUncounted,
    /// A session that has lost its subscriptions in a crash confirms forwarded messages and drops them.
    LostSubscriptionRefuses,
    /// A will whose delay has ended during a pause of its node is published at once, with the present time.
    DelayedWillTrusted,
    /// A former holder drops its subscriptions for a copy that has never had them, and then its missed messages.
    BranchEndsSubscriptions,
    /// A former holder that has forgotten a session drops a forwarded message when the new holder is lost.
    UnconfirmedForwardDropped,
    /// A node that stops begins and saves a session for a client that it then refuses.
    StoppingNodeBeginsSession,
    /// Publishers do not wait for a connected client whose queue fills.
    SlowClientOverrun,
    /// Publishers wait for a client that takes nothing.
    StalledClientAwaited,
    /// A new connection gets an unacknowledged command again after its deadline.
    ExpiredCommandRepeated,
    /// The deadline of a command begins again at the node of its device.
    DeadlineRestarted,
    /// The removal of a retained message is forgotten after a day.
    RemovalForgotten,
    /// A retained message that expires leaves no removal, so the one before it can return.
    ExpiryForgotten,
    /// A message that has waited at an edge location gets the time of its arrival.
    EdgeMessageIsNew,
}

tickwire_faults::mutations! {
    /// A deliberate bug in the rules that only connectionless gateways such as CoAP need. The simulator must find each.
    GatewayMutation:

    /// A session gives its gateway a message that the client cannot take now.
    UnwantedDelivered,
    /// The reply to a command counts only if the device sends it to the node of its session.
    ReplyOnlyAtHolder,
}
