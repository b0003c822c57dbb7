//! Handles SUBSCRIBE and UNSUBSCRIBE.

use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;
use tickwire_mqtt::{Filter, Qos, Reason, Subscribe, SubscribeOptions, has_too_many_levels, write};

use super::{
    client::MqttClient,
    command::{Command, ConnectionAddress},
    delivery::wants_retained,
    protocol::Turn,
    rights::{Place, Topics},
    saver::AllSaved,
    subscriptions::{Added, Subscribed},
    user_messages::is_user_topic,
};

/// The first messages of a new subscription.
pub(super) enum FirstMessages {
    /// The retained messages that the subscription selects.
    Retained(Subscribed),
    /// The messages that were kept for an absent user.
    Kept(Filter, Qos),
    /// The tickers that a wildcard selects.
    Tickers(Filter),
    /// The messages of a ticker or a room.
    Live(Filter, Place),
}

/// An accepted subscription.
struct NewSubscription {
    qos: Qos,
    /// Whether the other nodes must first learn of it.
    is_unknown: bool,
    next: Vec<FirstMessages>,
}

impl Turn<'_> {
    pub(super) fn subscribe(&mut self, key: usize, subscribe: &Subscribe<'_>) {
        let Some(client) = self.mqtt.socket(key).map(|socket| Arc::clone(&socket.client)) else { return };
        let (mut is_unknown, mut next) = (false, Vec::new());
        let hub = Arc::clone(&self.mqtt.hub);
        let results: SmallVec<[Result<Qos, Reason>; 4]> = subscribe
            .filters
            .iter()
            .map(|(filter, options)| {
                let subscribed = self.subscribe_to(&client, filter, *options, subscribe.subscription_id)?;
                is_unknown |= subscribed.is_unknown;
                next.extend(subscribed.next);
                Ok(subscribed.qos)
            })
            .collect();
        for (result, (filter, _)) in results.iter().zip(&subscribe.filters) {
            if let Err(reason) = result {
                self.refused(key, *reason, "an MQTT subscription is refused", filter);
            }
        }
        // Clients that may not read a topic do not learn whether it exists.
        let hide = |reason| if reason == Reason::NotAuthorized { Reason::Unspecified } else { reason };
        let results: SmallVec<[Result<Qos, Reason>; 4]> =
            results.into_iter().map(|result| result.map_err(hide)).collect();
        let answer = client.frame(write::suback(client.version, subscribe.packet_id, &results));
        let mut saved = hub.all_saved(Qos::AtLeastOnce);
        hub.save_session(&client.session, &mut client.session.state.lock(), &mut saved);
        let saved = saved.finish();
        if !is_unknown && saved.is_none() {
            return self.subscribed(key, answer, next);
        }
        // The client may rely on the subscription when it has the answer, so all nodes must know it by then, and the store must have it.
        let (queue, address) = (Arc::clone(&self.mqtt.queue), ConnectionAddress { key, number: client.number });
        let confirmation = is_unknown.then(|| hub.confirmation());
        self.mqtt.handle.spawn(async move {
            if let Some(confirmation) = confirmation {
                confirmation.await;
            }
            if let Some(saved) = saved {
                let _ = saved.await;
            }
            queue.send((address, Command::Subscribed { answer, next }));
        });
    }

    /// Answers a SUBSCRIBE, and begins to send the messages.
    pub(super) fn subscribed(&mut self, key: usize, answer: Bytes, next: Vec<FirstMessages>) {
        if !answer.is_empty() {
            self.worker.push(key, answer);
        }
        let Some(client) = self.mqtt.socket(key).map(|socket| Arc::clone(&socket.client)) else { return };
        for first in next {
            match first {
                FirstMessages::Retained(subscribed) => self.mqtt.hub.replay(&client.session, subscribed),
                FirstMessages::Kept(filter, qos) => {
                    self.mqtt.hub.deliver_kept_messages(&client.session, &filter, qos);
                }
                FirstMessages::Live(filter, place) => self.follow(key, &filter, place),
                FirstMessages::Tickers(filter) => self.mqtt.hub.watch_tickers(&client.session, &filter),
            }
        }
    }

    fn subscribe_to(
        &mut self,
        client: &MqttClient,
        filter: &str,
        options: SubscribeOptions,
        number: Option<u32>,
    ) -> Result<NewSubscription, Reason> {
        let filter = Filter::new(filter).map_err(|_| Reason::InvalidFilter)?;
        if has_too_many_levels(filter.levels()) {
            return Err(Reason::InvalidFilter);
        }
        let hub = Arc::clone(&self.mqtt.hub);
        let live = hub.parts.live.load();
        let place = Topics(&live).may_subscribe(&client.principal, &filter)?;
        let is_shared = filter.group().is_some();
        if is_shared && (!matches!(place, Place::Messages) || filter.levels().starts_with("ticker/")) {
            return Err(Reason::SharedSubscriptionsNotSupported);
        }
        let subscribed = Subscribed { filter, options, number };
        let is_routed = matches!(place, Place::Messages);
        let Added { is_new, is_unknown } = hub.subscribe(&client.session, subscribed.clone(), is_routed)?;
        if !is_routed {
            let next = vec![FirstMessages::Live(subscribed.filter, place)];
            return Ok(NewSubscription { qos: Qos::AtMostOnce, is_unknown, next });
        }
        let kept = is_user_topic(subscribed.filter.prefix())
            .then(|| FirstMessages::Kept(subscribed.filter.clone(), options.qos));
        let tickers = subscribed.filter.has_wildcard().then(|| FirstMessages::Tickers(subscribed.filter.clone()));
        let retained = wants_retained(&subscribed, is_new).then_some(FirstMessages::Retained(subscribed));
        Ok(NewSubscription {
            qos: options.qos,
            is_unknown,
            next: retained.into_iter().chain(kept).chain(tickers).collect(),
        })
    }

    pub(super) fn unsubscribe(&mut self, key: usize, packet_id: u16, filters: &[&str]) {
        let Some(client) = self.mqtt.socket(key).map(|socket| Arc::clone(&socket.client)) else { return };
        let reasons: Vec<Reason> = filters.iter().map(|filter| self.unsubscribe_from(key, &client, filter)).collect();
        self.mqtt.hub.save_session(&client.session, &mut client.session.state.lock(), &mut AllSaved::default());
        self.worker.push(key, client.frame(write::unsuback(client.version, packet_id, &reasons)));
    }

    fn unsubscribe_from(&mut self, key: usize, client: &MqttClient, filter: &str) -> Reason {
        let Ok(filter) = Filter::new(filter) else { return Reason::InvalidFilter };
        if !self.mqtt.hub.unsubscribe(&client.session, filter.as_str()) {
            return Reason::NoSubscriptionExisted;
        }
        self.unfollow(key, std::slice::from_ref(&filter));
        self.unfollow_unselected(key, &filter);
        Reason::Success
    }
}
