//! The list of all topic types of topics.

use std::sync::Arc;

use tickwire_presence::Presence;
use tickwire_topics::{
    aggregates::{DerivedTopicType, DerivedTopics},
    books::BookTopicType,
    occupancy::OccupancyTopicType,
    quotes::Quotes,
    reading::{Catalog, ChannelTopicTypes, TopicType},
    room::{RoomTopicType, Rooms},
    symbol_count::SymbolCountTopicType,
    ticker::TickerTopicType,
    trades::TradesTopicType,
};

use super::build::lower::{Hooks, Runtime};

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
    let named: Vec<Arc<dyn TopicType>> = vec![
        Arc::new(TradesTopicType(market.clone())),
        Arc::new(DerivedTopicType(Arc::clone(derived))),
        Arc::new(BookTopicType::start(market, &runtime.pubsub, &runtime.lifecycle)),
        SymbolCountTopicType::start(quotes, &runtime.pubsub, &runtime.lifecycle),
    ];
    let relayed_at_edge = |topic_type: Arc<dyn TopicType>| match &hooks.edge_node {
        Some(edge_node) => edge_node.relay(topic_type),
        None => topic_type,
    };
    let rooms = Arc::new(RoomTopicType { rooms: Arc::clone(rooms), is_single_node: runtime.peers.is_single_node() });
    let entries = ChannelTopicTypes {
        tickers: Arc::new(TickerTopicType(market.clone())),
        states: Arc::clone(&hooks.states),
        events: Arc::clone(&rooms) as _,
        rooms: relayed_at_edge(rooms),
        occupancy: Arc::new(OccupancyTopicType(presence.clone())),
        messages: Arc::clone(&hooks.messages),
    };
    let named = named.into_iter().chain(hooks.topic_types.clone()).map(relayed_at_edge).collect();
    Catalog { market: market.clone(), entries, named }
}
