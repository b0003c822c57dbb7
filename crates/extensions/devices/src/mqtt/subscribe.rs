//! Handles SUBSCRIBE and UNSUBSCRIBE.

use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;
use tickwire_broker::{Added, Filter, SubscribeRefusal, Subscribed, has_too_many_levels};
use tickwire_mqtt::{Qos, Reason, Subscribe, SubscribeOptions, write};
use tickwire_runtime::telemetry;
use tickwire_topics::reading::ReadPermit;

use super::{client::MqttClient, command::Command, live_topics::LiveSubscription, protocol::Turn};
use crate::messages::{ShownTopic, TopicRules, route_of};

/// An accepted subscription whose messages have not begun.
pub(super) struct NewSubscription {
    subscribed: Subscribed,
    /// `None` if the messages come from the broker.
    permit: Option<ReadPermit>,
    added: Added,
}

impl NewSubscription {
    fn granted_qos(&self) -> Qos {
        if self.permit.is_none() { self.subscribed.qos } else { Qos::AtMostOnce }
    }
}

impl Turn<'_> {
    pub(super) fn subscribe(&mut self, key: usize, client: &MqttClient, subscribe: &Subscribe<'_>) {
        let mut added = Vec::new();
        let mut results: SmallVec<Result<Qos, Reason>, 4> = SmallVec::new();
        for (filter, options) in &subscribe.filters {
            match self.subscribe_to(client, filter, *options, subscribe.subscription_id) {
                Ok(new) => {
                    results.push(Ok(new.granted_qos()));
                    added.push(new);
                }
                // No SUBACK is sent, so that the client subscribes again on its new connection.
                Err(Reason::SessionTakenOver) => return self.close(key, Reason::SessionTakenOver),
                Err(reason) => {
                    self.refused(key, reason, "an MQTT subscription is refused", filter);
                    // Clients that may not read a topic do not learn whether it exists.
                    results.push(Err(if reason == Reason::NotAuthorized { Reason::Unspecified } else { reason }));
                }
            }
        }
        let answer = client.frame(write::suback(client.version, subscribe.packet_id, &results));
        let is_unknown = added.iter().any(|new| new.added.is_unknown);
        let Some(confirmed) = client.connection.subscriptions_confirmed(is_unknown) else {
            return self.subscribed(key, answer, added);
        };
        let queue = Arc::clone(&self.mqtt.queue);
        let address = client.address(key);
        self.mqtt.handle.spawn(async move {
            confirmed.await;
            queue.send(address, Command::Subscribed { answer, added });
        });
    }

    /// Answers a SUBSCRIBE, and begins to send the messages.
    pub(super) fn subscribed(&mut self, key: usize, answer: Bytes, added: Vec<NewSubscription>) {
        self.worker.push(key, answer);
        let Some(client) = self.mqtt.socket(key).map(|socket| Arc::clone(&socket.client)) else { return };
        for NewSubscription { subscribed, permit, added } in added {
            if let Some(permit) = permit {
                self.follow(key, LiveSubscription::of(&subscribed, added.is_new), &permit);
            } else {
                self.watch_tickers(key, &subscribed.filter);
                client.connection.start(subscribed, added.is_new);
            }
        }
    }

    fn subscribe_to(
        &self,
        client: &MqttClient,
        filter: &str,
        options: SubscribeOptions,
        number: Option<u32>,
    ) -> Result<NewSubscription, Reason> {
        let filter = Filter::new(filter).map_err(|_| Reason::InvalidFilter)?;
        if has_too_many_levels(filter.levels()) {
            return Err(Reason::InvalidFilter);
        }
        let permit = self.mqtt.devices.may_subscribe(&client.principal, &filter)?;
        let is_shared = filter.group().is_some();
        if is_shared && (permit.is_some() || filter.levels().starts_with("ticker/")) {
            return Err(Reason::SharedSubscriptionsNotSupported);
        }
        if TopicRules(&self.mqtt.devices.settings()).is_topic_type_wildcard(&filter) {
            // A refusal would break clients that have such a filter in their list.
            telemetry::warn(
                "empty_filter",
                "wildcards select no topic with $; subscribe to each by its name",
                &ShownTopic(filter.as_str()),
            );
        }
        let route = route_of(&client.principal, &filter, permit.as_ref());
        let SubscribeOptions { qos, no_local, retain_as_published, retain_handling } = options;
        let subscribed = Subscribed { filter, qos, no_local, retain_as_published, retain_handling, number };
        match client.connection.subscribe(subscribed.clone(), route) {
            Ok(added) => Ok(NewSubscription { subscribed, permit, added }),
            Err(SubscribeRefusal::TooMany) => Err(Reason::QuotaExceeded),
            Err(SubscribeRefusal::Closed) => Err(Reason::SessionTakenOver),
        }
    }

    pub(super) fn unsubscribe(&mut self, key: usize, client: &MqttClient, packet_id: u16, filters: &[&str]) {
        let reasons: Option<Vec<_>> = filters.iter().map(|filter| self.unsubscribe_from(key, client, filter)).collect();
        match reasons {
            Some(reasons) => self.worker.push(key, client.frame(write::unsuback(client.version, packet_id, &reasons))),
            None => self.close(key, Reason::SessionTakenOver),
        }
    }

    /// `None` if a newer connection has the session.
    fn unsubscribe_from(&mut self, key: usize, client: &MqttClient, filter: &str) -> Option<Reason> {
        let Ok(filter) = Filter::new(filter) else { return Some(Reason::InvalidFilter) };
        if !client.connection.unsubscribe(&filter)? {
            return Some(Reason::NoSubscriptionExisted);
        }
        self.unfollow(key, std::slice::from_ref(&filter));
        self.unfollow_unselected(key, &filter);
        Some(Reason::Success)
    }
}
