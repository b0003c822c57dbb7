//! The subscriptions of sessions, and their places in the tree of filters.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use super::{ClientSession, Connection, SessionState};
use crate::{
    Broker, Credential, Filter, FilterTree, Host, Message, Qos, Queued, Route,
    cluster::DirectoryKey,
    routing::Group,
    wait::{Pending, done},
};

/// A subscription, as a client has asked for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscribed {
    /// The topics.
    pub filter: Filter,
    /// The highest level at which messages are delivered.
    pub qos: Qos,
    /// Whether the client does not want its own messages.
    pub no_local: bool,
    /// Whether messages keep their retain flag.
    pub retain_as_published: bool,
    /// Whether the client wants the retained messages.
    pub retain_handling: RetainHandling,
    /// A number that its messages carry.
    pub number: Option<u32>,
}

/// When a subscription delivers the retained messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetainHandling {
    /// Whenever the client subscribes.
    Always,
    /// If the subscription is new.
    IfNew,
    /// Never.
    Never,
}

/// The result of a new subscription.
#[derive(Debug, Clone, Copy)]
pub struct Added {
    /// Whether the client did not have it before.
    pub is_new: bool,
    /// Whether the other nodes must first learn of it.
    pub is_unknown: bool,
}

/// Why a subscription is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SubscribeRefusal {
    /// The client has as many as it may.
    #[error("the client has too many subscriptions")]
    TooMany,
    /// The connection has ended.
    #[error("the connection has ended")]
    Closed,
}

/// A subscription of a session.
#[derive(Debug)]
pub(crate) struct Subscription {
    pub(crate) subscribed: Subscribed,
    /// The credential to check for each message, if the filter can select topics that the client may not read.
    checked_with: Option<Credential>,
    /// Set for a shared subscription.
    pub(crate) group: Option<Box<Group>>,
    /// Its position among the subscribers of the filter. It only changes while the tree of filters is locked.
    position: AtomicU32,
}

/// The position of a subscription whose messages the gateway delivers.
const NOT_ROUTED: u32 = u32::MAX;

/// A client in the tree of filters.
#[derive(Debug)]
pub(crate) struct Subscriber {
    pub(crate) session: Arc<ClientSession>,
    pub(crate) subscription: Arc<Subscription>,
}

/// The subscriptions of a session, sorted by their filters.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions(Vec<Arc<Subscription>>);

/// Retained messages that a client still has to get.
#[derive(Debug)]
pub(crate) struct Replay {
    pub(super) subscribed: Subscribed,
    /// The last topic that was looked at.
    pub(super) after: Option<Arc<str>>,
}

impl Subscribed {
    /// Whether the subscription begins with the retained messages.
    #[must_use]
    pub fn wants_retained(&self, is_new: bool) -> bool {
        match self.retain_handling {
            RetainHandling::Always => self.filter.group().is_none(),
            RetainHandling::IfNew => self.filter.group().is_none() && is_new,
            RetainHandling::Never => false,
        }
    }

    /// A message as the client gets it for this subscription.
    pub(crate) fn queued(&self, message: &Arc<Message>) -> Queued {
        Queued {
            message: Arc::clone(message),
            qos: self.qos.min(message.qos),
            retain: self.retain_as_published && message.retain,
            subscription_ids: self.number.into_iter().collect(),
        }
    }
}

impl Subscription {
    /// Whether the client may read a topic that the filter selects.
    pub(crate) fn may_read(&self, host: &dyn Host, topic: &str) -> bool {
        self.checked_with.as_ref().is_none_or(|credential| host.may_read(credential, topic))
    }

    fn position(&self) -> u32 {
        self.position.load(Ordering::Relaxed)
    }
}

impl Subscriptions {
    fn find(&self, filter: &Filter) -> Result<usize, usize> {
        self.0.binary_search_by(|known| known.subscribed.filter.cmp(filter))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Subscription> {
        self.0.iter().map(|subscription| &**subscription)
    }

    /// The subscriptions whose filters select a topic.
    pub(crate) fn selecting(&self, topic: &str) -> impl Iterator<Item = &Subscribed> {
        self.iter().map(|known| &known.subscribed).filter(move |subscribed| subscribed.filter.matches(topic))
    }

    /// The subscriptions as the client has asked for them.
    pub(crate) fn to_subscribed(&self) -> Vec<Subscribed> {
        self.iter().map(|subscription| subscription.subscribed.clone()).collect()
    }
}

impl Connection {
    /// Adds a subscription, or replaces the one with the same filter. Wait for
    /// [`subscriptions_confirmed`](Self::subscriptions_confirmed), answer the client, and [`start`](Self::start) it.
    ///
    /// # Errors
    /// If the session does not get it.
    pub fn subscribe(&self, subscribed: Subscribed, route: Route) -> Result<Added, SubscribeRefusal> {
        let mut tree = self.broker.subscribers.write();
        let mut state = self.state().ok_or(SubscribeRefusal::Closed)?;
        self.broker.add_subscription(&mut tree, &self.session, &mut state, subscribed, route)
    }

    /// Resolves when the client can rely on its subscriptions: the store has them, and with `is_unknown` all nodes know
    /// them. `None` if it can now.
    #[must_use]
    pub fn subscriptions_confirmed(&self, is_unknown: bool) -> Option<impl Future<Output = ()> + Send + use<>> {
        let mut pending = Pending::new(true);
        self.broker.save_session(&self.session, &mut *self.state()?, &mut pending);
        let saved = pending.finish();
        let announced = if is_unknown { self.broker.confirmation() } else { None };
        (saved.is_some() || announced.is_some()).then_some(async move {
            done(announced).await;
            done(saved).await;
        })
    }

    /// Sends the first messages of a subscription: the retained ones, and those that were kept for its user.
    pub fn start(&self, subscribed: Subscribed, is_new: bool) {
        self.broker.deliver_kept_messages(&self.session, &subscribed);
        if subscribed.wants_retained(is_new)
            && let Some(mut state) = self.state()
            && state.subscriptions.find(&subscribed.filter).is_ok()
        {
            // A client that subscribes again gets them again, but not twice at once.
            state.replays.retain(|replay| replay.subscribed.filter != subscribed.filter);
            state.replays.push_back(Replay { subscribed, after: None });
            state.wake();
        }
    }

    /// Removes a subscription. Returns whether there was one. `None` if the connection has ended.
    #[must_use]
    pub fn unsubscribe(&self, filter: &Filter) -> Option<bool> {
        let mut tree = self.broker.subscribers.write();
        let mut state = self.state()?;
        let was_there = self.broker.remove_subscription(&mut tree, &mut state, filter);
        self.broker.save_session(&self.session, &mut state, &mut Pending::default());
        Some(was_there)
    }

    /// Calls `each` with the subscriptions of the session, and whether their messages go through it. It must not call
    /// the broker.
    pub fn subscriptions(&self, mut each: impl FnMut(&Subscribed, bool)) {
        let state = self.session.state.lock();
        state.subscriptions.iter().for_each(|known| each(&known.subscribed, known.position() != NOT_ROUTED));
    }
}

impl Broker {
    /// Closes the connections with a subscription at the broker that the host would now refuse.
    pub fn close_unauthorized(&self) {
        for session in self.sessions_where(|_| true) {
            let state = session.state.lock();
            let is_refused = |known: &Subscription| {
                known.position() != NOT_ROUTED && self.host.route(&state.credential, &known.subscribed.filter).is_none()
            };
            if state.has_connection() && state.subscriptions.iter().any(is_refused) {
                state.signal(crate::Signal::Close(crate::CloseCause::Operator));
            }
        }
    }

    /// Calls `each` with the topics that clients have subscribed to by name, and how many they are. It must not call
    /// the broker.
    pub fn subscribed_topics(&self, mut each: impl FnMut(&str, usize)) {
        self.subscribers.read().names().for_each(|(topic, subscribers)| each(topic, subscribers.len()));
    }

    fn add_subscription(
        &self,
        tree: &mut FilterTree<Subscriber>,
        session: &Arc<ClientSession>,
        state: &mut SessionState,
        subscribed: Subscribed,
        route: Route,
    ) -> Result<Added, SubscribeRefusal> {
        let place = state.subscriptions.find(&subscribed.filter);
        if place.is_err() && state.subscriptions.0.len() >= self.limits.filters {
            return Err(SubscribeRefusal::TooMany);
        }
        let is_routed = route != Route::Gateway;
        let subscription = Arc::new(Subscription {
            checked_with: (route == Route::Checked).then(|| Arc::clone(&state.credential)),
            group: Group::of(&subscribed.filter).filter(|_| is_routed).map(Box::new),
            position: AtomicU32::new(NOT_ROUTED),
            subscribed,
        });
        // Add the new subscription before removing the one that it replaces, so that their keys stay in the directory.
        let is_unknown = is_routed && self.add_subscriber(tree, session, state, &subscription);
        match place {
            Ok(index) => {
                let replaced = std::mem::replace(&mut state.subscriptions.0[index], subscription);
                self.remove_subscriber(tree, state, &replaced);
            }
            Err(index) => {
                if state.subscriptions.is_empty() {
                    // Most devices have only one subscription.
                    state.subscriptions.0.reserve_exact(1);
                }
                state.subscriptions.0.insert(index, subscription);
            }
        }
        Ok(Added { is_new: place.is_err(), is_unknown })
    }

    fn remove_subscription(
        &self,
        tree: &mut FilterTree<Subscriber>,
        state: &mut SessionState,
        filter: &Filter,
    ) -> bool {
        let Ok(index) = state.subscriptions.find(filter) else { return false };
        let removed = state.subscriptions.0.remove(index);
        state.replays.retain(|replay| replay.subscribed.filter != *filter);
        self.remove_subscriber(tree, state, &removed);
        true
    }

    /// Adds a subscription to the tree and to the directory. Returns whether the other nodes must first learn of it.
    fn add_subscriber(
        &self,
        tree: &mut FilterTree<Subscriber>,
        session: &Arc<ClientSession>,
        state: &SessionState,
        subscription: &Arc<Subscription>,
    ) -> bool {
        let subscriber = Subscriber { session: Arc::clone(session), subscription: Arc::clone(subscription) };
        let position = tree.insert(&subscription.subscribed.filter, subscriber);
        subscription.position.store(u32::try_from(position).unwrap_or(NOT_ROUTED), Ordering::Relaxed);
        let Some(cluster) = &self.cluster else { return false };
        keys_of(state, subscription).fold(false, |is_unknown, key| cluster.follow(key) | is_unknown)
    }

    fn remove_subscriber(&self, tree: &mut FilterTree<Subscriber>, state: &SessionState, subscription: &Subscription) {
        let position = subscription.position.swap(NOT_ROUTED, Ordering::Relaxed);
        if position == NOT_ROUTED {
            return;
        }
        if let Some(moved) = tree.remove(&subscription.subscribed.filter, position as usize) {
            moved.subscription.position.store(position, Ordering::Relaxed);
        }
        if let Some(cluster) = &self.cluster {
            keys_of(state, subscription).for_each(|key| cluster.unfollow(key));
        }
    }

    /// Replaces all subscriptions of a session, leaving out those that its client may not have.
    pub(crate) fn set_subscriptions(
        &self,
        tree: &mut FilterTree<Subscriber>,
        session: &Arc<ClientSession>,
        state: &mut SessionState,
        subscriptions: Vec<Subscribed>,
    ) {
        let replaced = std::mem::take(&mut state.subscriptions);
        self.add_missing_subscriptions(tree, session, state, &subscriptions);
        replaced.iter().for_each(|subscription| self.remove_subscriber(tree, state, subscription));
    }

    /// Adds the permitted subscriptions that a session lacks. Returns whether there were any.
    pub(crate) fn add_missing_subscriptions(
        &self,
        tree: &mut FilterTree<Subscriber>,
        session: &Arc<ClientSession>,
        state: &mut SessionState,
        subscriptions: &[Subscribed],
    ) -> bool {
        let mut has_added = false;
        for subscribed in subscriptions {
            if state.subscriptions.find(&subscribed.filter).is_err()
                && let Some(route) = self.host.route(&state.credential, &subscribed.filter)
            {
                has_added |= self.add_subscription(tree, session, state, subscribed.clone(), route).is_ok();
            }
        }
        has_added
    }
}

/// The keys by which other nodes know a subscription.
fn keys_of(state: &SessionState, subscription: &Subscription) -> impl Iterator<Item = DirectoryKey> {
    let of_group = subscription.group.iter().flat_map(|group| group.keys(state.group_role));
    std::iter::once(DirectoryKey::filter(&subscription.subscribed.filter)).chain(of_group)
}
