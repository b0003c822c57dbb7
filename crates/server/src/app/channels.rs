//! Chooses the kind of channel for each route of the settings in force.

use std::sync::Arc;

use tickwire_channels::{Kind, Router};
use tickwire_presence::Presence;

use crate::{
    access::{
        permissions::Gate,
        settings::{ChannelSetting, Route, Snapshot},
    },
    config::{ChannelKind, ChannelRule},
    extensions::{
        devices::messages::{Hub, MessagesKind},
        scripts::GuardedKind,
        shared::{
            doc::{DocKind, Documents},
            state::{StateKind, States},
        },
        user_code::{Own, OwnKind},
    },
    protocols::phoenix::{demo, reading::FamilyKind, renewal::Renewer},
    reading::Catalog,
    topics::{
        presence::TrackedKind,
        room::{RoomKind, Rooms},
    },
};

/// The parts of the node that channels use.
#[derive(Debug, Clone)]
pub(super) struct ChannelParts {
    pub(super) catalog: Arc<Catalog>,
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
        let renewer = Renewer::new(Arc::clone(live), Arc::clone(&self.catalog), demo.clone());
        live.routes().fold(demo.common(Arc::new(renewer)), |router, (pattern, route)| {
            let family = FamilyKind { catalog: Arc::clone(&self.catalog), live: Arc::clone(live), route };
            let kind: Arc<dyn Kind> = match route {
                Route::Channel(index) => self.entry_kind(family, &live.channels[index]),
                Route::Own(index) => family.check_for(self.own_kind(index, &live.own_channels[index])),
                _ => Arc::new(family),
            };
            router.route(pattern, kind)
        })
    }

    /// The own channel with this index in the program.
    fn own_kind(&self, index: usize, rule: &ChannelRule) -> Arc<dyn Kind> {
        let own = self.own.as_ref().expect("a program with channels has own code");
        let gate = Gate::of_own_channel(rule);
        let kind = Arc::new(OwnKind::new(own, index, gate));
        if rule.presence { Arc::new(TrackedKind::new(kind, self.presence.clone(), gate)) } else { kind }
    }

    /// The kind of channel for a `[[channel]]` entry, with its presence and its guard.
    fn entry_kind(&self, family: FamilyKind, setting: &ChannelSetting) -> Arc<dyn Kind> {
        let writable = self.writable_kind(&family.live, setting);
        // A guard has effects, so it must not run for a client that is refused anyway.
        let needs_check = writable.is_some() || setting.guard.is_some();
        let mut kind = writable.unwrap_or_else(|| Arc::new(family.clone()));
        if setting.rule.presence {
            kind = Arc::new(TrackedKind::new(kind, self.presence.clone(), setting.gate));
        }
        if let Some(script) = &setting.guard {
            kind = Arc::new(GuardedKind::new(kind, &family.live.fixed.scripts, script, setting));
        }
        if needs_check { family.check_for(kind) } else { kind }
    }

    /// `None` if clients only read the topics of the entry.
    fn writable_kind(&self, live: &Snapshot, setting: &ChannelSetting) -> Option<Arc<dyn Kind>> {
        let Self { rooms, states, documents, hub, .. } = self;
        let gate = setting.gate;
        Some(match &setting.rule.kind {
            ChannelKind::Room { .. } => {
                Arc::new(RoomKind { rooms: Arc::clone(rooms), rule: setting.room.clone()?, gate })
            }
            ChannelKind::State(rule) => {
                let scripts = Arc::clone(&live.fixed.scripts);
                Arc::new(StateKind { states: Arc::clone(states), rule: Arc::new(rule.clone()), gate, scripts })
            }
            ChannelKind::Doc(rule) => {
                Arc::new(DocKind { documents: Arc::clone(documents), rule: Arc::new(*rule), gate })
            }
            ChannelKind::Topic { .. } => Arc::new(MessagesKind { hub: Arc::clone(hub) }),
            ChannelKind::Ticker | ChannelKind::Occupancy => return None,
        })
    }
}
