//! The list of all families of topics.

use std::sync::Arc;

use tickwire_presence::Presence;

use super::build::lower::{Hooks, Runtime};
use crate::{
    extensions::edge::relay::RelayedFamily,
    reading::{Catalog, EntryFamilies, Family},
    topics::{
        aggregates::{DerivedFamily, DerivedTopics},
        books::BookFamily,
        occupancy::OccupancyFamily,
        quotes::Quotes,
        room::{RoomFamily, Rooms},
        symbol_count::SymbolCountFamily,
        ticker::TickerFamily,
        trades::TradesFamily,
    },
};

pub(super) fn catalog(
    runtime: &Runtime,
    hooks: &Hooks,
    quotes: &Arc<Quotes>,
    derived: &Arc<DerivedTopics>,
    rooms: &Arc<Rooms>,
    presence: &Presence,
) -> Catalog {
    let market = &quotes.market;
    // A new kind of data adds its line here.
    let named: Vec<Arc<dyn Family>> = vec![
        Arc::new(TradesFamily(market.clone())),
        Arc::new(DerivedFamily(Arc::clone(derived))),
        Arc::new(BookFamily::start(market, &runtime.pubsub, &runtime.lifecycle)),
        SymbolCountFamily::start(quotes, &runtime.pubsub, &runtime.lifecycle),
    ];
    let relayed_at_site = |family: Arc<dyn Family>| match &hooks.site {
        Some(site) if !family.has_copies_at_sites() => Arc::new(RelayedFamily { family, site: Arc::clone(site) }),
        _ => family,
    };
    let rooms = Arc::new(RoomFamily { rooms: Arc::clone(rooms), is_single_node: runtime.peers.is_single_node() });
    let entries = EntryFamilies {
        tickers: Arc::new(TickerFamily(market.clone())),
        states: Arc::clone(&hooks.states),
        events: Arc::clone(&rooms) as _,
        rooms: relayed_at_site(rooms),
        occupancy: Arc::new(OccupancyFamily(presence.clone())),
        messages: Arc::clone(&hooks.messages),
    };
    let named = named.into_iter().chain(hooks.families.clone()).map(relayed_at_site).collect();
    Catalog { market: market.clone(), entries, named }
}
