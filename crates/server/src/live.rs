//! The settings that a reload can change, with everything derived from them.

mod routes;

use std::sync::Arc;

use arc_swap::ArcSwap;
use tickwire_channels::{JoinRequest, Joining, Kind, Refusal, Router};
use tickwire_market::{Market, Symbol};
use tickwire_presence::Presence;

use self::routes::{Route, Routes};
use crate::{
    access::{Gate, Gates},
    auth::Auth,
    config::{AuthConfig, ChannelKind, ChannelRule, Config, DevKey, DocConfig, StateConfig},
    demo, events,
    mount::{Mount, Transport},
    mqtt::Hub,
    renewal::Renewer,
    topics::{
        derived::{DerivedKind, DerivedTopic, DerivedTopics},
        doc::{DocKind, Documents},
        messages::MessagesKind,
        occupancy::OccupancyKind,
        presence::TrackedKind,
        room::{RoomKind, RoomRule, Rooms},
        state::{StateKind, States},
        ticker::TickerKind,
    },
};

/// The settings in force. A reload replaces them as a whole. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct LiveSettings(Arc<ArcSwap<Snapshot>>);

impl LiveSettings {
    pub(crate) fn new(snapshot: Snapshot) -> Self {
        Self(Arc::new(ArcSwap::from_pointee(snapshot)))
    }

    /// The current settings. Load them once for each request, so that the request sees one consistent state.
    pub(crate) fn load(&self) -> Arc<Snapshot> {
        self.0.load_full()
    }

    pub(crate) fn replace(&self, snapshot: Snapshot) {
        self.0.store(Arc::new(snapshot));
    }
}

/// One consistent state of all settings that a reload can change.
#[derive(Debug)]
pub(crate) struct Snapshot {
    pub(crate) config: Config,
    pub(crate) auth: Arc<Auth>,
    pub(crate) mounts: Vec<Arc<Mount>>,
    /// All `[[channel]]` entries. [`channel_of`](Self::channel_of) finds the entry of a topic.
    pub(crate) channels: Vec<ChannelSetting>,
    routes: Routes,
    /// The rule of the room with the events of the cluster.
    events: Arc<RoomRule>,
}

/// The parts of the node that channels use.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ChannelParts<'a> {
    pub(crate) market: &'a Market,
    pub(crate) derived: &'a Arc<DerivedTopics>,
    pub(crate) rooms: &'a Arc<Rooms>,
    pub(crate) states: &'a Arc<States>,
    pub(crate) documents: &'a Arc<Documents>,
    pub(crate) presence: &'a Presence,
    pub(crate) hub: &'a Arc<Hub>,
}

/// A `[[channel]]` entry, ready for use.
#[derive(Debug)]
pub(crate) struct ChannelSetting {
    pub(crate) rule: ChannelRule,
    /// Decides which clients may join and send.
    pub(crate) gate: Gate,
    /// The settings of the rooms, if the kind is `room`.
    pub(crate) room: Option<Arc<RoomRule>>,
}

impl Snapshot {
    pub(crate) fn new(config: Config, auth: Arc<Auth>) -> Self {
        let mounts = Mount::all(&config);
        let channels = config.channels.iter().map(ChannelSetting::new).collect();
        let routes = Routes::new(&config);
        Self { config, auth, mounts, channels, routes, events: Arc::new(events::room_rule()) }
    }

    /// The `[[channel]]` entry of a topic. Topics that the server serves itself have none.
    pub(crate) fn channel_of(&self, topic: &str) -> Option<&ChannelSetting> {
        match self.routes.find(topic)? {
            Route::Channel(index) => Some(&self.channels[index]),
            Route::Derived | Route::Occupancy | Route::Operators | Route::Internal => None,
        }
    }

    /// The `[[channel]]` entry of a topic for MQTT clients.
    ///
    /// MQTT has no derived topics and no occupancy, and devices use names such as `stats/cpu` for their messages. So a catch-all of the kind `topic`
    /// covers these names here. Their messages must stay among MQTT clients.
    pub(crate) fn mqtt_channel_of(&self, topic: &str) -> Option<&ChannelSetting> {
        match self.routes.find(topic)? {
            Route::Channel(index) => Some(&self.channels[index]),
            Route::Derived | Route::Occupancy => {
                let catch_all = self.channels.iter().find(|setting| setting.rule.pattern.matches(topic));
                catch_all.filter(|setting| matches!(setting.rule.kind, ChannelKind::Topic { .. }))
            }
            Route::Operators | Route::Internal => None,
        }
    }

    /// Whether every client that may read all tickers may also read this one. An entry for some symbols can have another rule.
    pub(crate) fn is_for_readers_of_all_tickers(&self, symbol: &Symbol) -> bool {
        let join = |topic: &str| self.channel_of(topic).map(|setting| setting.rule.join);
        join(&symbol.ticker_topic()) == join(&DerivedTopic::Movers.ticker_topic())
    }

    /// The settings of a room. `None` if the topic is not a room.
    pub(crate) fn room_rule(&self, topic: &str) -> Option<&Arc<RoomRule>> {
        match self.routes.find(topic)? {
            Route::Channel(index) => self.channels[index].room.as_ref(),
            Route::Operators => Some(&self.events),
            Route::Derived | Route::Occupancy | Route::Internal => None,
        }
    }

    /// The settings of a state. `None` if the topic is not a state.
    pub(crate) fn state_rule(&self, topic: &str) -> Option<&StateConfig> {
        match &self.channel_of(topic)?.rule.kind {
            ChannelKind::State(rule) => Some(rule),
            _ => None,
        }
    }

    /// The settings of a document. `None` if the topic is not a document.
    pub(crate) fn doc_rule(&self, topic: &str) -> Option<DocConfig> {
        match self.channel_of(topic)?.rule.kind {
            ChannelKind::Doc(rule) => Some(rule),
            _ => None,
        }
    }

    /// The mount and transport of a path.
    pub(crate) fn transport(&self, path: &str) -> Option<(Arc<Mount>, Transport)> {
        Mount::find(&self.mounts, path)
    }

    /// The routes from topics to channels, for the socket workers.
    pub(crate) fn router(&self, parts: &ChannelParts<'_>) -> Router {
        let demo = demo::routes(&self.config, parts.presence);
        let gate_of = |route| match route {
            Route::Channel(index) => Some(self.channels[index].gate),
            Route::Derived | Route::Occupancy | Route::Operators | Route::Internal => None,
        };
        let gates: Gates = self.routes.iter().map(|(pattern, route)| (pattern, gate_of(route))).collect();
        let renewer = Renewer::new(Arc::clone(&self.auth), gates.clone(), demo.clone());
        let derived: Arc<dyn Kind> =
            Arc::new(DerivedKind { topics: Arc::clone(parts.derived), market: parts.market.clone(), gates });
        self.routes.iter().fold(demo.common(Arc::new(renewer)), |router, (pattern, route)| {
            let kind: Arc<dyn Kind> = match route {
                Route::Channel(index) => self.channels[index].kind(parts),
                Route::Derived => Arc::clone(&derived),
                Route::Operators => Arc::new(events::EventsKind),
                Route::Occupancy | Route::Internal => Arc::new(UnmatchedKind),
            };
            router.route(pattern, kind)
        })
    }
}

/// Refuses every join as if the topic did not exist.
#[derive(Debug)]
struct UnmatchedKind;

impl Kind for UnmatchedKind {
    fn join(&self, _: JoinRequest) -> Joining {
        Refusal::reason("unmatched topic").into()
    }
}

impl ChannelSetting {
    fn new(rule: &ChannelRule) -> Self {
        let room = match &rule.kind {
            ChannelKind::Ticker
            | ChannelKind::Occupancy
            | ChannelKind::State(_)
            | ChannelKind::Doc(_)
            | ChannelKind::Topic { .. } => None,
            ChannelKind::Room { broadcast, echo, history, history_keep } => Some(Arc::new(RoomRule {
                broadcast: broadcast.clone(),
                echo: echo.clone(),
                history: *history,
                history_keep: *history_keep,
            })),
        };
        Self { gate: Gate::new(rule), rule: rule.clone(), room }
    }

    /// The kind of channel that serves the topics of this entry.
    fn kind(&self, parts: &ChannelParts<'_>) -> Arc<dyn Kind> {
        let ChannelParts { market, rooms, states, documents, presence, hub, .. } = *parts;
        let gate = self.gate;
        let kind: Arc<dyn Kind> = match (&self.room, &self.rule.kind) {
            (Some(rule), _) => Arc::new(RoomKind { rooms: Arc::clone(rooms), rule: Arc::clone(rule), gate }),
            (None, ChannelKind::Occupancy) => Arc::new(OccupancyKind { presence: presence.clone(), gate }),
            (None, ChannelKind::State(rule)) => {
                Arc::new(StateKind { states: Arc::clone(states), rule: Arc::new(rule.clone()), gate })
            }
            (None, ChannelKind::Doc(rule)) => {
                Arc::new(DocKind { documents: Arc::clone(documents), rule: Arc::new(*rule), gate })
            }
            (None, ChannelKind::Topic { .. }) => Arc::new(MessagesKind { hub: Arc::clone(hub) }),
            (None, _) => Arc::new(TickerKind { market: market.clone(), gate }),
        };
        if self.rule.presence { Arc::new(TrackedKind::new(kind, presence.clone(), gate)) } else { kind }
    }
}

/// The credentials that the node accepts. If no API key is configured, the development key is one of them.
pub(crate) fn accepted_credentials(config: &Config, development_key: Option<&DevKey>) -> AuthConfig {
    let mut auth = config.auth.clone();
    if let Some(key) = development_key.filter(|_| DevKey::is_wanted(config)) {
        key.allow(&mut auth);
    }
    auth
}
