//! Chooses the kind of channel for each route of the settings in force.

use std::sync::Arc;

use tickwire_channels::{JoinRequest, Joining, Kind, Refusal, Router};
use tickwire_market::Market;
use tickwire_presence::Presence;

use crate::{
    access::{
        gate::{Gate, Gates},
        live::{ChannelSetting, Route, Snapshot},
    },
    config::{ChannelKind, ChannelRule},
    doors::phoenix::{demo, renewal::Renewer},
    programs::{
        logic::GuardedKind,
        own::{Own, OwnKind},
    },
    runtime::telemetry,
    topics::{
        derived::{DerivedKind, DerivedTopics},
        doc::{DocKind, Documents},
        messages::{Hub, MessagesKind},
        occupancy::OccupancyKind,
        presence::TrackedKind,
        room::{RoomKind, Rooms},
        state::{StateKind, States, refuse},
        ticker::TickerKind,
        trades::TradesKind,
    },
};

/// The parts of the node that channels use.
#[derive(Debug, Clone)]
pub(super) struct ChannelParts {
    pub(super) market: Market,
    pub(super) derived: Arc<DerivedTopics>,
    pub(super) rooms: Arc<Rooms>,
    pub(super) states: Arc<States>,
    pub(super) documents: Arc<Documents>,
    pub(super) presence: Presence,
    pub(super) hub: Arc<Hub>,
    pub(super) own: Option<Arc<Own>>,
}

impl ChannelParts {
    /// The routes from topics to channels, for the socket workers.
    pub(super) fn router(&self, live: &Arc<Snapshot>) -> Router {
        let demo = demo::routes(&live.config, &self.presence);
        let gate_of = |route| match route {
            Route::Channel(index) => Some(live.channels[index].gate),
            Route::Own(index) => Some(Gate::new(&live.own_channels[index])),
            Route::Derived
            | Route::Trades
            | Route::Occupancy
            | Route::Operators
            | Route::Internal
            | Route::NotAtEdge => None,
        };
        let gates: Gates = live.routes().map(|(pattern, route)| (pattern, gate_of(route))).collect();
        let renewer = Renewer::new(Arc::clone(live), gates.clone(), demo.clone());
        let trades: Arc<dyn Kind> = Arc::new(TradesKind { market: self.market.clone(), gates: gates.clone() });
        let derived: Arc<dyn Kind> =
            Arc::new(DerivedKind { topics: Arc::clone(&self.derived), market: self.market.clone(), gates });
        live.routes().fold(demo.common(Arc::new(renewer)), |router, (pattern, route)| {
            let kind: Arc<dyn Kind> = match route {
                Route::Channel(index) => self.guarded_kind(live, &live.channels[index]),
                Route::Own(index) => self.own_kind(index, &live.own_channels[index]),
                Route::Derived => Arc::clone(&derived),
                Route::Trades => Arc::clone(&trades),
                // Sockets have no scope. API keys can follow the events over event streams and gRPC.
                Route::Operators => Arc::new(RefusingKind("unauthorized")),
                Route::NotAtEdge => Arc::new(CoreKind),
                Route::Occupancy | Route::Internal => Arc::new(RefusingKind("unmatched topic")),
            };
            router.route(pattern, kind)
        })
    }

    /// The own channel with this index in the program.
    fn own_kind(&self, index: usize, rule: &ChannelRule) -> Arc<dyn Kind> {
        let own = self.own.as_ref().expect("a program with channels has own code");
        let gate = Gate::new(rule);
        let kind = Arc::new(OwnKind::new(own, index, gate));
        if rule.presence { Arc::new(TrackedKind::new(kind, self.presence.clone(), gate)) } else { kind }
    }

    /// The kind of channel for a `[[channel]]` entry, behind its guard.
    fn guarded_kind(&self, live: &Snapshot, setting: &ChannelSetting) -> Arc<dyn Kind> {
        let kind = self.kind(live, setting);
        let Some(script) = &setting.guard else { return kind };
        Arc::new(GuardedKind::new(kind, &live.scripts, script, setting))
    }

    /// The kind of channel that serves the topics of a `[[channel]]` entry.
    fn kind(&self, live: &Snapshot, setting: &ChannelSetting) -> Arc<dyn Kind> {
        let Self { market, rooms, states, documents, presence, hub, .. } = self;
        let gate = setting.gate;
        let kind: Arc<dyn Kind> = match (&setting.room, &setting.rule.kind) {
            (Some(rule), _) => Arc::new(RoomKind { rooms: Arc::clone(rooms), rule: Arc::clone(rule), gate }),
            (None, ChannelKind::Occupancy) => Arc::new(OccupancyKind { presence: presence.clone(), gate }),
            (None, ChannelKind::State(rule)) => {
                let scripts = Arc::clone(&live.scripts);
                Arc::new(StateKind { states: Arc::clone(states), rule: Arc::new(rule.clone()), gate, scripts })
            }
            (None, ChannelKind::Doc(rule)) => {
                Arc::new(DocKind { documents: Arc::clone(documents), rule: Arc::new(*rule), gate })
            }
            (None, ChannelKind::Topic { .. }) => Arc::new(MessagesKind { hub: Arc::clone(hub) }),
            (None, _) => Arc::new(TickerKind { market: market.clone(), gate }),
        };
        if setting.rule.presence { Arc::new(TrackedKind::new(kind, presence.clone(), gate)) } else { kind }
    }
}

/// Refuses every join with this reason.
#[derive(Debug)]
struct RefusingKind(&'static str);

impl Kind for RefusingKind {
    fn join(&self, _: JoinRequest) -> Joining {
        Refusal::reason(self.0).into()
    }
}

/// Refuses the topics that an edge node does not serve.
#[derive(Debug)]
struct CoreKind;

impl Kind for CoreKind {
    fn join(&self, _: JoinRequest) -> Joining {
        let message = "an edge node has no rooms, documents or presence; connect to the core";
        telemetry::refused("not_at_edge", "join refused", &message);
        refuse("not_at_edge", message).into()
    }
}
