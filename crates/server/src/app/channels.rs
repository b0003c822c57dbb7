//! Chooses the kind of channel for each route of the settings in force.

use std::sync::Arc;

use tickwire_channels::{Kind, Router};
use tickwire_presence::Presence;

use crate::{
    access::{
        permissions::Gate,
        settings::{ActiveSettings, ChannelSetting, Route},
    },
    config::{ChannelKind, ChannelRule},
    extensions::{
        devices::messages::{Devices, MessagesKind},
        scripts::GuardedKind,
        shared::{
            doc::{DocKind, Documents},
            state::{StateKind, States},
        },
        user_code::{UserCode, UserCodeKind},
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
    pub(super) devices: Arc<Devices>,
    pub(super) user_code: Option<Arc<UserCode>>,
}

impl ChannelParts {
    /// The routes from topics to channels, for the socket workers.
    pub(super) fn router(&self, settings: &Arc<ActiveSettings>) -> Router {
        let demo = demo::routes(&settings.config, &self.presence);
        let renewer = Renewer::new(Arc::clone(settings), Arc::clone(&self.catalog), demo.clone());
        settings.routes().fold(demo.common(Arc::new(renewer)), |router, (pattern, route)| {
            let family = FamilyKind { catalog: Arc::clone(&self.catalog), settings: Arc::clone(settings), route };
            let kind: Arc<dyn Kind> = match route {
                Route::Channel(index) => self.entry_kind(family, &settings.channels[index]),
                Route::UserCode(index) => family.check_for(self.own_kind(index, &settings.own_channels[index])),
                _ => Arc::new(family),
            };
            router.route(pattern, kind)
        })
    }

    /// The own channel with this index in the program.
    fn own_kind(&self, index: usize, rule: &ChannelRule) -> Arc<dyn Kind> {
        let user_code = self.user_code.as_ref().expect("a program with channels has own code");
        let gate = Gate::of_own_channel(rule);
        let kind = Arc::new(UserCodeKind::new(user_code, index, gate));
        if rule.presence { Arc::new(TrackedKind::new(kind, self.presence.clone(), gate)) } else { kind }
    }

    /// The kind of channel for a `[[channel]]` entry, with its presence and its guard.
    fn entry_kind(&self, family: FamilyKind, setting: &ChannelSetting) -> Arc<dyn Kind> {
        let writable = self.writable_kind(&family.settings, setting);
        // A guard has effects, so it must not run for a client that is refused anyway.
        let needs_check = writable.is_some() || setting.guard.is_some();
        let mut kind = writable.unwrap_or_else(|| Arc::new(family.clone()));
        if setting.rule.presence {
            kind = Arc::new(TrackedKind::new(kind, self.presence.clone(), setting.gate));
        }
        if let Some(script) = &setting.guard {
            kind = Arc::new(GuardedKind::new(kind, &family.settings.fixed.scripts, script, setting));
        }
        if needs_check { family.check_for(kind) } else { kind }
    }

    /// `None` if clients only read the topics of the entry.
    fn writable_kind(&self, settings: &ActiveSettings, setting: &ChannelSetting) -> Option<Arc<dyn Kind>> {
        let Self { rooms, states, documents, devices, .. } = self;
        let gate = setting.gate;
        Some(match &setting.rule.kind {
            ChannelKind::Room { .. } => {
                Arc::new(RoomKind { rooms: Arc::clone(rooms), rule: setting.room.clone()?, gate })
            }
            ChannelKind::State(rule) => {
                let scripts = Arc::clone(&settings.fixed.scripts);
                Arc::new(StateKind { states: Arc::clone(states), rule: Arc::new(rule.clone()), gate, scripts })
            }
            ChannelKind::Doc(rule) => {
                Arc::new(DocKind { documents: Arc::clone(documents), rule: Arc::new(*rule), gate })
            }
            ChannelKind::Topic { .. } => Arc::new(MessagesKind { devices: Arc::clone(devices) }),
            ChannelKind::Ticker | ChannelKind::Occupancy => return None,
        })
    }
}
