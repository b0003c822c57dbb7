//! Gives a message to the sessions of this node that have subscribed to its topic.

use std::sync::Arc;

use smallvec::SmallVec;

use super::{GroupChoice, GroupKeys, Refusal, users::is_user_topic};
use crate::{
    Broker, Message, Qos, Queued,
    clients::{ClientSession, Subscriber},
    wait::Pending,
};

/// What the sessions of a node have done with a message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Routed {
    /// For how many subscriptions they have it.
    pub(crate) receivers: usize,
    /// The shared subscriptions in which a member has it.
    pub(crate) served: GroupKeys,
    /// The shared subscriptions that have members here, but were left to another node.
    pub(crate) declined: GroupKeys,
}

impl Routed {
    pub(crate) fn to(receivers: usize) -> Self {
        Self { receivers, ..Self::default() }
    }
}

impl Broker {
    /// Gives a message to the sessions that have subscribed to its topic, if `is_meant` selects them. `from` is the
    /// session of its publisher.
    ///
    /// # Errors
    /// If it is for a user, and the queues of all sessions of the user are full. Or if the node refuses all messages
    /// because it stops.
    pub(crate) fn route(
        self: &Arc<Self>,
        message: &Arc<Message>,
        from: Option<&Arc<ClientSession>>,
        choice: GroupChoice<'_>,
        pending: &mut Pending,
        is_meant: impl Fn(&ClientSession) -> bool,
    ) -> Result<Routed, Refusal> {
        let tree = self.subscribers.read();
        // A full queue refuses a message to a user. For any other message, it drops its oldest ones.
        let must_fit = is_user_topic(&message.topic);
        let is_own = |subscriber: &Subscriber| from.is_some_and(|from| Arc::ptr_eq(from, &subscriber.session));
        let wants = |subscriber: &Subscriber| {
            is_meant(&subscriber.session)
                && subscriber.subscription.may_read(&*self.host, &message.topic)
                && (!must_fit || subscriber.can_get(message))
        };
        let mut routed = Routed::default();
        let mut found: SmallVec<&Subscriber, 4> = SmallVec::new();
        let mut filters = 0;
        let mut is_withheld = false;
        tree.find(&message.topic, |subscribers| {
            filters += 1;
            let mut has_groups = false;
            for subscriber in subscribers {
                if subscriber.subscription.group.is_some() {
                    has_groups = true;
                } else if subscriber.subscription.subscribed.no_local && is_own(subscriber) {
                    is_withheld = true;
                } else if !matches!(choice, GroupChoice::Only(_)) && wants(subscriber) {
                    found.push(subscriber);
                }
            }
            if has_groups {
                let members = subscribers.iter().filter(|one| one.subscription.group.is_some() && wants(one));
                found.extend(self.chosen_members(members.collect(), message, choice, &mut routed.declined));
                // A session may be a member of several groups with this filter.
                filters += 1;
            }
        });
        if filters > 1 {
            found.sort_by_key(|subscriber| subscriber.session.number);
        }
        let mut full_sessions = 0;
        for of_client in found.chunk_by(|one, other| Arc::ptr_eq(&one.session, &other.session)) {
            if must_fit && self.is_full(&of_client[0].session) {
                full_sessions += 1;
            } else {
                self.route_to_client(of_client, message, pending, &mut routed);
            }
        }
        if let Some(from) = from.filter(|_| is_withheld && self.cluster.is_some()) {
            // The publisher does not want its own message. Mark it as seen, in case a former holder of its session
            // forwards it.
            self.has_had(from, &mut from.state.lock(), message);
        }
        if full_sessions > 0 {
            if routed.receivers == 0 {
                return Err(Refusal::NoRoom);
            }
            self.count_copies_of_user(full_sessions, message);
        }
        Ok(routed)
    }

    fn route_to_client(
        self: &Arc<Self>,
        of_client: &[&Subscriber],
        message: &Arc<Message>,
        pending: &mut Pending,
        routed: &mut Routed,
    ) {
        let each = of_client.iter().map(|subscriber| subscriber.subscription.subscribed.queued(message));
        let mut messages: SmallVec<Queued, 1> = each.collect();
        if messages.len() > 1 && of_client.iter().any(|subscriber| subscriber.is_by_name()) {
            combine(&mut messages);
        }
        let groups = of_client.iter().filter_map(|subscriber| Some(subscriber.subscription.group.as_ref()?.members));
        if self.deliver(&of_client[0].session, messages, pending) {
            routed.receivers += of_client.len();
            routed.served.extend(groups);
        } else {
            routed.declined.extend(groups);
        }
    }
}

impl Subscriber {
    /// Whether the filter is the name of a topic, not shared with others.
    fn is_by_name(&self) -> bool {
        self.subscription.group.is_none() && !self.subscription.subscribed.filter.has_wildcard()
    }

    /// Clients that are offline get no messages with QoS 0.
    fn can_get(&self, message: &Message) -> bool {
        self.subscription.subscribed.qos.min(message.qos) > Qos::AtMostOnce
            || self.session.state.lock().has_connection()
    }
}

/// Makes one message of those for several subscriptions of a client, with the highest QoS. A client that has subscribed
/// to a topic by its name expects each message once. With wildcards alone it gets one for each subscription
/// (MQTT-3.3.4-2).
fn combine(messages: &mut SmallVec<Queued, 1>) {
    let others: SmallVec<Queued, 1> = messages.drain(1..).collect();
    for other in others {
        let first = &mut messages[0];
        first.qos = first.qos.max(other.qos);
        first.retain |= other.retain;
        first.subscription_ids.extend(other.subscription_ids);
    }
}
