//! Messages to users, on `user/NAME`. If the user has no connection and no session, they can wait in a session without
//! a client.

use std::{sync::Arc, time::Duration};

use smallvec::SmallVec;
use tickwire_faults::mutated;

use super::{Origin, Published, Refusal};
use crate::{
    Broker, BrokerMutation, DropReason, Filter, Message, Qos, Queued, SavedPermissions, SessionId, SessionLimits,
    Subscribed,
    clients::{ClientSession, Phase},
    cluster::{Answer, DirectoryKey, Request},
    message::leaving,
    wait::{Pending, Released, done},
};

/// How long the node that keeps the messages of a user may take. Then this node keeps the message.
const KEEP_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of a message to a user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UserDelivery {
    /// A connection or a session of the user has it.
    Delivered,
    /// The user gets it later.
    Kept,
    /// The user is not connected.
    Offline,
}

/// Whether a topic belongs to a user.
pub(super) fn is_user_topic(topic: &str) -> bool {
    topic.starts_with("user/")
}

/// The user in a topic such as `user/ann`.
fn user_of(topic: &str) -> &str {
    topic.split('/').nth(1).unwrap_or_default()
}

/// The session that queues messages for an offline user. Its client id is empty, so no client can connect to it.
fn session_of_absent(user: &str) -> SessionId {
    SessionId { owner: format!("user:{user}").into(), client_id: "".into() }
}

impl Broker {
    /// Whether this node may continue a session. Without gateways it lacks the channel rules of devices, so their
    /// sessions would lose their subscriptions here.
    pub(crate) fn may_hold(&self, id: &SessionId) -> bool {
        self.has_gateways || id.client_id.is_empty()
    }

    /// Sends a message of a client without a session to all connections of a user. If there are none, it is kept if the
    /// host says so. The order of the calls is the order of the messages.
    pub fn send_to_user(
        self: &Arc<Self>,
        message: Message,
    ) -> impl Future<Output = Result<UserDelivery, Refusal>> + Send + use<> {
        let published_us = self.publication_time(&message);
        self.deliver_to_user(message.published_at(published_us), Origin::default())
    }

    /// Like [`send_to_user`](Self::send_to_user), for a client with a session. A queued message counts as one receiver.
    pub(crate) fn publish_to_user(self: &Arc<Self>, message: Message, origin: Origin<'_>) -> Published {
        let sending = self.deliver_to_user(message, origin);
        Published::Later(Box::pin(async move { Ok(usize::from(sending.await? != UserDelivery::Offline)) }))
    }

    fn deliver_to_user(
        self: &Arc<Self>,
        message: Message,
        origin: Origin<'_>,
    ) -> impl Future<Output = Result<UserDelivery, Refusal>> + Send + use<> {
        let message = Arc::new(message);
        let published = self.publish_everywhere(Arc::clone(&message), origin);
        let broker = Arc::clone(self);
        async move {
            if published.result().await? > 0 {
                return Ok(UserDelivery::Delivered);
            }
            match broker.host.offline_messages(&message.topic) {
                0 => {
                    broker.dropped(DropReason::Offline, 1, &message.topic);
                    Ok(UserDelivery::Offline)
                }
                max => broker.keep_for_user(message, max).await.map(|()| UserDelivery::Kept),
            }
        }
    }

    /// Counts the copies that full sessions of a user have refused. The sender is not told, because another session has
    /// the message.
    pub(super) fn count_copies_of_user(&self, refused: usize, message: &Message) {
        if !mutated(BrokerMutation::FullUserUncounted) {
            self.dropped(DropReason::QueueFull, refused, &message.topic);
        }
    }

    async fn keep_for_user(self: &Arc<Self>, message: Arc<Message>, messages_max: usize) -> Result<(), Refusal> {
        let user = user_of(&message.topic).to_owned();
        let id = session_of_absent(&user);
        // Prefer the node that already has the user's queue, because only it can enforce the limit.
        let is_here = self.session(&id).is_some_and(|session| session.state.lock().is_held());
        let cluster = self.cluster.as_ref().filter(|_| !is_here);
        if let Some(node) = cluster.and_then(|cluster| cluster.directory.followers(DirectoryKey::session(&id)).pop()) {
            let message = leaving(Arc::clone(&message), self.now());
            let request = Request::KeepForUser { user: user.clone(), message, messages_max };
            match self.peers.ask(&node, &request, KEEP_TIMEOUT).await {
                Ok(Answer::Routed(_)) => return Ok(()),
                Ok(Answer::Refused(Refusal::NoRoom)) => return Err(Refusal::NoRoom),
                _ => {}
            }
        }
        let saved = self.keep_here(&user, message, messages_max)?;
        // The user may look for it at another node as soon as the sender has the response.
        done(self.session(&id).and_then(|session| self.session_confirmation(&session))).await;
        done(saved).await;
        Ok(())
    }

    /// Keeps a message on this node for a user who is not connected. Returns the work of saving it.
    ///
    /// # Errors
    /// If so many messages wait already.
    pub(crate) fn keep_here(
        self: &Arc<Self>,
        user: &str,
        message: Arc<Message>,
        messages_max: usize,
    ) -> Result<Option<Released>, Refusal> {
        let id = session_of_absent(user);
        let credential = || self.host.restore_permissions(&id.owner, SavedPermissions::default());
        let session = self.session_or_insert(&id, credential).ok_or(Refusal::NoRoom)?;
        let mut pending = Pending::new(true);
        let mut state = session.state.lock();
        if state.has_ended() {
            drop(state);
            return self.keep_here(user, message, messages_max);
        }
        let is_new = !state.is_held();
        if is_new {
            state.enter(Phase::Held);
            self.announce_session(&session, &mut state);
        } else if state.messages.waiting_messages() >= messages_max
            || state.messages.waiting_bytes() >= self.limits.session_bytes
        {
            return Err(Refusal::NoRoom);
        }

        // The messages end together, so the newest one sets the time.
        state.expiry = self.limits.session_expiry_max;
        state.disconnected_us = self.host.unix_us();
        state.ends_at = self.after(state.expiry);
        self.save_session(&session, &mut state, &mut pending);

        if !self.has_had(&session, &mut state, &message) {
            let qos = message.qos.max(Qos::AtLeastOnce);
            let queued = Queued { message, qos, retain: false, subscription_ids: SmallVec::new() };
            self.save_message(&session, &mut state, &queued, &mut pending);
            self.counted(&mut state, |state| state.messages.push(queued, SessionLimits::NONE));
        }
        self.schedule(&session, &mut state);
        drop(state);
        if is_new {
            self.settle_soon(&session);
        }
        Ok(pending.finish())
    }

    fn keeps_messages_for(&self, filter: &Filter) -> bool {
        let topic = filter.prefix();
        filter.group().is_none() && is_user_topic(topic) && self.host.offline_messages(topic) > 0
    }

    /// Removes and returns the messages that any node has kept for a user, on topics that a filter selects.
    pub async fn take_kept_messages(self: &Arc<Self>, filter: &Filter) -> Vec<Arc<Message>> {
        if !self.keeps_messages_for(filter) {
            return Vec::new();
        }
        self.take_kept_for(user_of(filter.prefix()), |topic| filter.matches(topic)).await
    }

    /// Like [`take_kept_messages`](Self::take_kept_messages), for one topic. A filter cannot name the topic of a user
    /// such as `ann+x@example.com`.
    pub async fn take_kept_on(self: &Arc<Self>, topic: &str) -> Vec<Arc<Message>> {
        if !is_user_topic(topic) || self.host.offline_messages(topic) == 0 {
            return Vec::new();
        }
        self.take_kept_for(user_of(topic), |other| other == topic).await
    }

    async fn take_kept_for(self: &Arc<Self>, user: &str, selects: impl Fn(&str) -> bool) -> Vec<Arc<Message>> {
        let id = session_of_absent(user);
        let credential = self.host.restore_permissions(&id.owner, SavedPermissions::default());
        let Ok(opening) = self.open(&id, credential).await else { return Vec::new() };
        let session = &opening.session;
        if self.cluster.is_some() {
            // Messages that another node does not give up wait for the next subscription.
            let _ = self.gather(session, opening.since_us, false).await;
        }
        let mut state = session.state.lock();
        let is_selected = |queued: &Queued, _| selects(&queued.message.topic);
        let taken = self.counted(&mut state, |state| state.messages.remove_waiting(is_selected));
        taken.iter().for_each(|queued| self.forget_message(session, &state, queued));
        if state.messages.waiting_messages() == 0 {
            state.ends_at = 0;
        }
        drop(state);
        taken.into_iter().map(|queued| queued.message).collect()
    }

    /// Sends a client the messages that were kept for its user, on a new subscription.
    pub(crate) fn deliver_kept_messages(self: &Arc<Self>, session: &Arc<ClientSession>, subscribed: &Subscribed) {
        if !self.keeps_messages_for(&subscribed.filter) {
            return;
        }
        let broker = Arc::clone(self);
        let session = Arc::clone(session);
        let subscribed = subscribed.clone();
        self.spawn("mqtt kept messages", async move {
            for message in broker.take_kept_messages(&subscribed.filter).await {
                let queued = Queued { retain: false, ..subscribed.queued(&message) };
                broker.deliver(&session, SmallVec::from([queued]), &mut Pending::default());
            }
        });
    }
}
