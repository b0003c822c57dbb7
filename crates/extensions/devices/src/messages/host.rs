//! Gives the broker its clock, tasks and permission checks, and turns its events into metrics and logs.

use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use ::metrics::counter;
use futures_util::future::BoxFuture;
use serde_json::json;
use tickwire_access::topic_names::DEVICE_EVENTS;
use tickwire_auth as auth;
use tickwire_auth::{Identity, Principal};
use tickwire_broker::{
    Credential, DeviceEvent, DropReason, Event, Filter, Host, Message, Route, SavedPermissions, SessionId, fingerprint,
};
use tickwire_config::ChannelKind;
use tickwire_market::{Moment, Symbol};
use tickwire_node::Core;
use tickwire_pubsub::{Payload, Topic};
use tickwire_runtime::{metrics, telemetry};
use tickwire_topics::room::RoomMessage;

use super::{
    MessageTap,
    channel::to_broadcast,
    permissions::{TopicRules, name_of, route_of},
};
use crate::{metrics::dropped, settings::TopicConfig};

/// The node, as its broker sees it.
#[derive(Debug)]
pub(super) struct NodeHost {
    pub(super) core: Arc<Core>,
    pub(super) tap: Arc<dyn MessageTap>,
    /// Packets are handled on worker threads, which have no runtime of their own.
    pub(super) runtime: tokio::runtime::Handle,
    pub(super) started_at: Instant,
}

/// The session of a client with this credential and identifier.
pub fn session_id(principal: &Principal, client_id: &str) -> SessionId {
    let owner = match principal.identity() {
        // A token without a user cannot prove later that a session is its own, so it gets a new one each time.
        Identity::User(None) => format!("token:{:032x}", fastrand::u128(..)),
        identity => identity.credential(),
    };
    SessionId { owner: owner.into(), client_id: client_id.into() }
}

/// The identity behind the `owner` of a session id.
fn identity_of(owner: &str) -> Identity {
    match owner.split_once(':') {
        Some(("key", name)) => Identity::ApiKey(name.into()),
        Some(("user", name)) => Identity::User(Some(name.into())),
        Some(("certificate", name)) => Identity::Certificate(name.into()),
        _ => Identity::Anonymous,
    }
}

pub(crate) fn principal_of(credential: &Credential) -> &Principal {
    credential.downcast_ref().expect("the server gives the broker only principals")
}

/// A fingerprint of a list that does not depend on its order.
pub fn fingerprint_of_symbols(symbols: &[Symbol]) -> u64 {
    let each = symbols.iter().map(|symbol| fingerprint(&[symbol.as_str().as_bytes()]));
    each.fold(symbols.len() as u64, u64::wrapping_add)
}

impl Host for NodeHost {
    fn now_ms(&self) -> u64 {
        u64::try_from(self.started_at.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn unix_us(&self) -> i64 {
        let since_epoch = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        i64::try_from(since_epoch.as_micros()).unwrap_or(i64::MAX)
    }

    fn random(&self) -> u64 {
        fastrand::u64(..)
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        let _runtime = self.runtime.enter();
        Box::pin(tokio::time::sleep(duration))
    }

    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        let _runtime = self.runtime.enter();
        let cancel = self.core.lifecycle.backend.cancelled().clone();
        self.core.lifecycle.backend.spawn(name, async move {
            cancel.run_until_cancelled(task).await;
        });
    }

    fn expected_nodes(&self) -> usize {
        self.core.settings.load().config.cluster.expect.unwrap_or(0) as usize
    }

    fn name_of(&self, credential: &Credential) -> Option<Arc<str>> {
        principal_of(credential).name().cloned()
    }

    fn route(&self, credential: &Credential, filter: &Filter) -> Option<Route> {
        let principal = principal_of(credential);
        match TopicRules(&self.core.settings.load()).may_subscribe(&self.core.catalog, principal, filter) {
            Ok(permit) => Some(route_of(principal, filter, permit.as_ref())),
            // The session keeps its subscription to the room. The gateway checks the guard again before it delivers.
            Err(super::GUARD_MISSING) => Some(Route::Gateway),
            Err(_) => None,
        }
    }

    fn may_read(&self, credential: &Credential, topic: &str) -> bool {
        let settings = self.core.settings.load();
        let topics = TopicRules(&settings);
        topics
            .name_for_permissions(topic)
            .is_some_and(|name| topics.may_receive(principal_of(credential), &name).is_ok())
    }

    fn save_permissions(&self, credential: &Credential) -> SavedPermissions {
        let auth::SavedPermissions { may_use_devices, allow } = principal_of(credential).save_permissions();
        SavedPermissions { may_use_devices, allow }
    }

    fn restore_permissions(
        &self,
        owner: &str,
        SavedPermissions { may_use_devices, allow }: SavedPermissions,
    ) -> Credential {
        let principal = match identity_of(owner) {
            // The permissions of anonymous clients come from the current settings.
            Identity::Anonymous if owner.is_empty() => self.core.settings.load().auth.anonymous(),
            identity => Principal::restore(identity, auth::SavedPermissions { may_use_devices, allow }),
        };
        Arc::new(principal)
    }

    fn offline_messages(&self, topic: &str) -> usize {
        let settings = self.core.settings.load();
        match name_of(topic).and_then(|name| settings.channel_of(&name)) {
            Some(setting) if setting.rule.kind == ChannelKind::Topic => TopicConfig::of(&setting.rule).offline_messages,
            _ => 0,
        }
    }

    fn broadcast(&self, message: &Message, channel: Option<&Topic>) -> bool {
        self.tap.offer(message);
        let named = || name_of(&message.topic).and_then(|name| Topic::new(&name).ok());
        let Some(topic) = channel.cloned().or_else(named) else { return false };
        // A device may publish on `stats/EURUSD`, but the subscribers of `stats:EURUSD` must get only market data.
        if !self.core.pubsub.wants(&topic) || self.core.settings.load().channel_of(&topic).is_none() {
            return false;
        }
        self.core.pubsub.broadcast(&[to_broadcast(topic, message)]);
        true
    }

    fn symbols(&self, known: u64) -> Vec<String> {
        let symbols = self.core.market.owned_symbols();
        if fingerprint_of_symbols(&symbols) == known {
            return Vec::new();
        }
        symbols.iter().map(|symbol| symbol.as_str().to_owned()).collect()
    }

    fn report(&self, event: Event<'_>) {
        match event {
            Event::Dropped { reason, messages, subject } => report_dropped(reason, messages, subject),
            Event::Device { event, device, client_id } => self.report_device(event, device, client_id),
            Event::DeletionDropped => counter!(metrics::STORE_DROPPED).increment(1),
        }
    }
}

impl NodeHost {
    /// Publishes an event on `events:devices`. That is a room with a history, so its readers can resume after a pause.
    fn report_device(&self, event: DeviceEvent, device: &str, client_id: &str) {
        let event = match event {
            DeviceEvent::Connected => "connected",
            DeviceEvent::Disconnected => "disconnected",
            DeviceEvent::Missed => "missed",
            DeviceEvent::Unreachable => "unreachable",
        };
        let Ok(topic) = Topic::new(DEVICE_EVENTS) else { return };
        let history = self.core.settings.load().room_rule(DEVICE_EVENTS).map_or(0, |rule| rule.history);
        let payload = json!({"device": device, "client_id": client_id, "at": Moment::now().unix_us}).to_string();
        let message = RoomMessage { event: event.into(), payload: Payload::Json(payload.into()) };
        // The message is sent or queued even if nobody awaits the result.
        drop(self.core.rooms.publish(history, &topic, message, None, Moment::now()));
    }
}

fn report_dropped(reason: DropReason, messages: usize, subject: &str) {
    let label = match reason {
        DropReason::QueueFull => "queue_full",
        DropReason::Refused => "refused",
        DropReason::NodeBusy => "node_busy",
        DropReason::NodeUnreachable => "node_unreachable",
        DropReason::Offline => "offline",
        DropReason::Expired => "expired",
        DropReason::TooManySessions => "too_many_sessions",
    };
    dropped(label, messages);
    match reason {
        DropReason::QueueFull => {
            telemetry::refused(label, "the oldest messages of a client with a session were dropped", &subject)
        }
        DropReason::Offline => {
            telemetry::refused(label, "a message was not delivered", &format_args!("{subject:?} has no connection"));
        }
        // The publisher has set the expiry, so this is not worth a log line.
        DropReason::Expired => {}
        DropReason::Refused | DropReason::TooManySessions => {
            telemetry::refused(
                "mqtt_quota",
                "messages of MQTT or CoAP clients were dropped",
                &format_args!("{label}: {subject:?}"),
            );
        }
        DropReason::NodeBusy | DropReason::NodeUnreachable => {
            telemetry::refused(
                "mqtt_unavailable",
                "messages of MQTT or CoAP clients were dropped",
                &format_args!("{label}: {subject:?}"),
            );
        }
    }
}
