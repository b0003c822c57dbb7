//! The list of all families of topics.

use std::sync::Arc;

use tickwire_market::Market;
use tickwire_presence::Presence;
use tickwire_pubsub::{PubSub, requests::PeerClient};

use crate::{
    extensions::{
        devices::messages::MessagesFamily,
        edge::{Site, relay::RelayedFamily},
        shared::state::{StateFamily, States},
    },
    reading::{Catalog, EntryFamilies, Family},
    runtime::lifecycle::Lifecycle,
    topics::{
        aggregates::{DerivedFamily, DerivedTopics},
        books::BookFamily,
        occupancy::OccupancyFamily,
        room::{RoomFamily, Rooms},
        ticker::TickerFamily,
        trades::TradesFamily,
    },
};

/// Creates a family that has names of its own.
pub(crate) type NewFamily = fn(&FamilyParts) -> Arc<dyn Family>;

/// A new kind of data adds its line here.
pub(crate) const FAMILIES: &[NewFamily] = &[
    |parts| Arc::new(TradesFamily(parts.market.clone())),
    |parts| Arc::new(DerivedFamily(Arc::clone(&parts.derived))),
    |parts| Arc::new(BookFamily::start(&parts.market, &parts.pubsub, &parts.lifecycle)),
];

/// The parts of the node that families use.
#[derive(Debug)]
pub(crate) struct FamilyParts {
    pub(crate) lifecycle: Lifecycle,
    pub(crate) pubsub: PubSub,
    pub(crate) peers: PeerClient,
    pub(crate) market: Market,
    pub(crate) derived: Arc<DerivedTopics>,
    pub(crate) rooms: Arc<Rooms>,
    pub(crate) states: Arc<States>,
    pub(crate) presence: Presence,
    pub(crate) messages: Arc<MessagesFamily>,
    pub(crate) site: Option<Arc<Site>>,
}

impl FamilyParts {
    pub(super) fn catalog(&self, families: &[NewFamily]) -> Catalog {
        let rooms =
            Arc::new(RoomFamily { rooms: Arc::clone(&self.rooms), is_single_node: self.peers.is_single_node() });
        let entries = EntryFamilies {
            tickers: Arc::new(TickerFamily(self.market.clone())),
            states: Arc::new(StateFamily(Arc::clone(&self.states))),
            events: Arc::clone(&rooms) as _,
            rooms: self.relayed_at_site(rooms),
            occupancy: Arc::new(OccupancyFamily(self.presence.clone())),
            messages: Arc::clone(&self.messages) as _,
        };
        let named = families.iter().map(|new| self.relayed_at_site(new(self))).collect();
        Catalog { market: self.market.clone(), entries, named }
    }

    fn relayed_at_site(&self, family: Arc<dyn Family>) -> Arc<dyn Family> {
        match &self.site {
            Some(site) if !family.has_copies_at_sites() => Arc::new(RelayedFamily { family, site: Arc::clone(site) }),
            _ => family,
        }
    }
}
