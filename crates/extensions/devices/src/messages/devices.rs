//! The broker of a node, with the parts of the node that its gateways use.

use std::{
    cmp::Reverse,
    sync::Arc,
    time::{Duration, Instant},
};

use ::metrics::gauge;
use futures_util::future::join_all;
use hashbrown::HashSet;
use tickwire_access::{
    disconnect::{Selection, Sessions},
    settings::ActiveSettings,
};
use tickwire_auth::Principal;
use tickwire_broker::{Broker, BrokerParts, Filter, Limits, Message, Published, SessionId, StoreKind};
use tickwire_mqtt::Reason;
use tickwire_node::Core;
use tickwire_pubsub::Topic;
use tickwire_topics::reading::ReadPermit;

use super::{
    host::{NodeHost, principal_of},
    permissions::{TopicRules, name_of},
};
use crate::{
    metrics,
    settings::{DeviceSettings, MqttConfig},
};

/// The default deadline of a command.
pub const COMMAND_DEADLINE: Duration = Duration::from_secs(10);
pub const COMMAND_DEADLINE_MAX: Duration = Duration::from_secs(300);

/// Sees each message that a client publishes at this node.
pub trait MessageTap: Send + Sync + std::fmt::Debug {
    fn offer(&self, message: &Message);
}

/// The sessions and messages of a node.
#[derive(Debug)]
pub struct Devices {
    pub broker: Arc<Broker>,
    pub core: Arc<Core>,
    pub limits: MqttConfig,
    /// Whether devices can connect, over MQTT, CoAP or custom code.
    pub has_gateways: bool,
}

impl Devices {
    /// Must be called within the Tokio runtime. The settings that it reads change only with a restart.
    pub fn new(core: Arc<Core>, has_gateways: bool, tap: Arc<dyn MessageTap>) -> Self {
        let settings = core.settings.load();
        let limits = settings.config.extension::<DeviceSettings>().mqtt.clone();
        let store = settings.config.store.place.as_ref();
        let broker = Broker::new(BrokerParts {
            host: Arc::new(NodeHost {
                core: Arc::clone(&core),
                tap,
                runtime: tokio::runtime::Handle::current(),
                started_at: Instant::now(),
            }),
            peers: core.peers.clone(),
            limits: broker_limits(&limits),
            has_gateways,
            overruns_slow_clients: limits.overruns_slow_clients,
            store: store.map(|store| if store.is_shared() { StoreKind::Shared } else { StoreKind::Own }),
        });
        Self { broker, core, limits, has_gateways }
    }

    /// The size limit of a command's payload. It leaves room in the packet for the topic and the properties.
    pub(crate) fn command_bytes(&self) -> usize {
        self.limits.packet_bytes / 2
    }

    /// The settings in force.
    pub fn settings(&self) -> Arc<ActiveSettings> {
        self.core.settings.load()
    }

    /// Checks whether a device may subscribe to a filter. There is no permit if the messages come from the broker.
    pub fn may_subscribe(&self, principal: &Principal, filter: &Filter) -> Result<Option<ReadPermit>, Reason> {
        TopicRules(&self.settings()).may_subscribe(&self.core.catalog, principal, filter)
    }

    /// After each reload, closes the connections that may no longer connect, or no longer have one of their
    /// subscriptions.
    pub(crate) async fn reauthorize_after_reloads(&self) {
        let mut reloads = self.core.settings.reloads();
        while reloads.changed().await.is_ok() {
            let settings = self.settings();
            self.broker.close_connections(|_, credential| !settings.admits_device(principal_of(credential)));
            self.broker.close_unauthorized();
        }
    }

    /// The topics that clients have subscribed to without a wildcard, with their numbers of subscribers, the highest
    /// first.
    pub fn topics(&self, filter: &str, only: Option<&HashSet<Topic>>, limit: usize) -> Vec<(Topic, usize)> {
        let mut topics = Vec::new();
        self.broker.subscribed_topics(|topic, subscribers| {
            let Some(topic) = name_of(topic).and_then(|name| Topic::new(&name).ok()) else { return };
            if only.map_or_else(|| topic.as_str().to_lowercase().contains(filter), |only| only.contains(&topic)) {
                topics.push((topic, subscribers));
            }
        });
        topics.sort_by_key(|(_, count)| Reverse(*count));
        topics.truncate(limit);
        topics
    }

    /// Updates the gauges. Call it when metrics are read.
    pub fn sample(&self) {
        let usage = self.broker.usage();
        for (name, value) in [
            (metrics::SESSIONS, usage.sessions),
            (metrics::SUBSCRIPTIONS, usage.subscriptions),
            (metrics::SLOW, usage.slow_clients),
            (metrics::QUEUED, usage.queued_messages),
            (metrics::QUEUED_BYTES, usage.queued_bytes),
            (metrics::SENDING_BYTES, usage.sending_bytes),
            (metrics::MISSED_BYTES, usage.missed_bytes),
            (metrics::KNOWN_BYTES, usage.known_bytes),
            (metrics::DIRECTORY_KEYS, usage.directory_keys),
            (metrics::UNSAVED, usage.unsaved_rows),
            (metrics::RETAINED, usage.retained),
            (metrics::RETAINED_BYTES, usage.retained_bytes),
        ] {
            gauge!(name).set(value as f64);
        }
    }
}

impl Sessions for Devices {
    fn count(&self) -> usize {
        self.broker.held_session_count()
    }

    fn disconnect(&self, Selection { users, ids }: &Selection) {
        let has_login = |id: &SessionId| {
            ids.contains(&*id.client_id) || id.owner.split_once(':').is_some_and(|(_, name)| users.contains(name))
        };
        let removals = tickwire_coap::end_logins(&self.broker, has_login);
        if !removals.is_empty() {
            // Every node removes these logins, even one that it has just renewed, so a failure needs no retry.
            self.core.lifecycle.backend.spawn("disconnect", async move {
                join_all(removals.into_iter().map(Published::result)).await;
            });
        }
        self.broker.close_connections(|id, _| has_login(id));
    }

    fn close_where(&self, has_ended: &dyn Fn(&Principal) -> bool) {
        self.broker.close_connections(|_, credential| has_ended(principal_of(credential)));
    }
}

fn broker_limits(config: &MqttConfig) -> Limits {
    Limits {
        sessions: config.sessions,
        session_expiry_max: u32::try_from(config.session_expiry_max.as_secs()).unwrap_or(u32::MAX),
        session_messages: config.session_messages,
        session_bytes: config.session_bytes,
        queued_messages: config.queued_messages,
        queued_bytes: config.queued_bytes,
        missed_bytes: config.missed_bytes,
        retained: config.retained,
        retained_bytes: config.retained_bytes,
        filters: config.filters,
    }
}
