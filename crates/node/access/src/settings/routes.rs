//! Finds the route of a topic: a `[[channel]]` rule or a part of the server. All transports use this one table, so they
//! cannot disagree.

use tickwire_channels::Pattern;
use tickwire_config::{ChannelRule, Config, topic_words::is_catch_all_for};
use tickwire_presence::OCCUPANCY_PREFIX;

use crate::topic_names::{CLUSTER_EVENTS, CUSTOM_STATE_PREFIX, DEVICE_EVENTS, INTERNAL_PREFIX, WATCHLIST_PREFIX};

/// The channel rule or the part of the server that serves a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// The `[[channel]]` rule with this index.
    Channel(usize),
    /// The custom channel with this index in the program.
    Custom(usize),
    /// The topic type with this index in the catalog.
    TopicType(usize),
    /// A watchlist. It belongs to one join, so nothing is published on its topic.
    Watchlist,
    /// Events of presence that no rule of the kind `occupancy` offers to clients.
    Occupancy,
    /// Events that only API keys can follow.
    Operators,
    /// Messages of the server that no client may read or send.
    Internal,
    /// At an edge node, the channel rule with this index, whose rooms clients can only read.
    CoreRoom(usize),
    /// All other rooms, documents and occupancy at an edge node.
    NotAtEdge,
}

/// Names that a topic type serves without a `[[channel]]` rule.
#[derive(Debug, Clone)]
pub struct TopicTypePattern {
    pub pattern: Pattern,
    pub precedence: Precedence,
    /// The index of the topic type in the catalog.
    pub topic_type: usize,
}

/// Decides between a topic type and a channel rule that match the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Precedence {
    /// A channel rule takes the name only if its pattern spells out the prefix, as `stats:*` does and `*` does not.
    BeforeCatchAll,
    /// No channel rule takes the name.
    Reserved,
}

/// The routes of all topics. The first one that matches a topic applies.
#[derive(Debug)]
pub struct Routes(Vec<(Pattern, Route)>);

impl Routes {
    pub(super) fn new(config: &Config, topic_types: &[TopicTypePattern], custom: &[ChannelRule]) -> Self {
        let absent = config.custom_channels.iter().filter(|rule| custom.iter().all(|it| it.pattern != rule.pattern));
        Self::of(&config.channels, topic_types, custom, absent.map(|rule| rule.pattern.clone()).collect())
    }

    /// `absent` has the custom channels that are configured, but that this program does not implement.
    pub fn of(
        channels: &[ChannelRule],
        topic_types: &[TopicTypePattern],
        custom: &[ChannelRule],
        absent: Vec<Pattern>,
    ) -> Self {
        let mut routes = vec![
            (Pattern::Prefix(INTERNAL_PREFIX.into()), Route::Internal),
            (Pattern::Exact(CLUSTER_EVENTS.into()), Route::Operators),
            (Pattern::Exact(DEVICE_EVENTS.into()), Route::Operators),
        ];
        routes.extend(custom.iter().enumerate().map(|(index, rule)| (rule.pattern.clone(), Route::Custom(index))));
        // Other nodes may have these channels, so a catch-all must not open their topics.
        routes.extend(absent.into_iter().map(|pattern| (pattern, Route::Internal)));
        let named = |precedence| {
            let names = topic_types.iter().filter(move |names| names.precedence == precedence);
            names.map(|names| (names.pattern.clone(), Route::TopicType(names.topic_type)))
        };
        routes.extend(named(Precedence::Reserved));
        let mut built_in: Vec<_> = named(Precedence::BeforeCatchAll).collect();
        built_in.push((Pattern::Prefix(CUSTOM_STATE_PREFIX.into()), Route::Internal));
        built_in.push((Pattern::Prefix(WATCHLIST_PREFIX.into()), Route::Watchlist));
        // Presence publishes the names of occupied topics there. Without presence, applications can use these names.
        if channels.iter().chain(custom).any(|rule| rule.presence) {
            built_in.push((Pattern::Prefix(OCCUPANCY_PREFIX.into()), Route::Occupancy));
        }
        for (index, rule) in channels.iter().enumerate() {
            routes.extend(built_in.extract_if(.., |(names, _)| is_catch_all_for(&rule.pattern, names)));
            routes.push((rule.pattern.clone(), Route::Channel(index)));
        }
        routes.extend(built_in);
        Self(routes)
    }

    pub fn find(&self, topic: &str) -> Option<Route> {
        self.0.iter().find(|(pattern, _)| pattern.matches(topic)).map(|(_, route)| *route)
    }

    pub fn iter(&self) -> impl Iterator<Item = (Pattern, Route)> {
        self.0.iter().cloned()
    }
}

impl FromIterator<(Pattern, Route)> for Routes {
    fn from_iter<I: IntoIterator<Item = (Pattern, Route)>>(routes: I) -> Self {
        Self(Vec::from_iter(routes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRADES: Route = Route::TopicType(0);
    const DERIVED: Route = Route::TopicType(1);

    fn topic_types() -> [TopicTypePattern; 5] {
        [
            ("trades:*", Precedence::Reserved, 0),
            ("bars:*", Precedence::BeforeCatchAll, 1),
            ("stats:*", Precedence::BeforeCatchAll, 1),
            ("top:movers", Precedence::BeforeCatchAll, 1),
            ("top:active", Precedence::Reserved, 1),
        ]
        .map(|(pattern, precedence, topic_type)| TopicTypePattern {
            pattern: pattern.parse().unwrap(),
            precedence,
            topic_type,
        })
    }

    fn routes(channels: &str) -> Routes {
        let config = Config::parse("t.toml", &format!("topics.built_in = []\nchannel = [{channels}]"), &[]).unwrap();
        Routes::new(&config, &topic_types(), &[])
    }

    #[test]
    fn built_in_names_match_before_a_catch_all() {
        let routes = routes("{pattern = 's*', kind = 'room'}, {pattern = '*', kind = 'state'}");
        for (topic, expected) in [
            ("stats:EURUSD", DERIVED),
            ("bars:EURUSD:1m", DERIVED),
            ("top:movers", DERIVED),
            ("events:cluster", Route::Operators),
            ("events:devices", Route::Operators),
            ("\u{1}room:1", Route::Internal),
            ("stats", Route::Channel(0)),
            ("top:scores", Route::Channel(1)),
            ("top:active", DERIVED),
            ("occupancy:kitchen", Route::Channel(1)),
        ] {
            assert_eq!(routes.find(topic), Some(expected), "{topic}");
        }
    }

    #[test]
    fn rule_that_names_a_built_in_topic_keeps_it() {
        let routes = routes(
            "{pattern = 'stats:cpu*', kind = 'room'}, {pattern = 'top*', kind = 'room'}, {pattern = '*', kind = 'doc'}",
        );
        assert_eq!(routes.find("stats:cpu0"), Some(Route::Channel(0)));
        assert_eq!(routes.find("top:movers"), Some(Route::Channel(1)));
        assert_eq!(routes.find("stats:EURUSD"), Some(DERIVED));
    }

    #[test]
    fn no_rule_takes_the_topics_of_trades() {
        assert_eq!(routes("{pattern = 'trades*', kind = 'room'}").find("trades:A"), Some(TRADES));
    }

    #[test]
    fn occupancy_needs_its_own_rule() {
        let catch_all = "{pattern = '*', kind = 'room', presence = true}";
        assert_eq!(routes(catch_all).find("occupancy:room:*"), Some(Route::Occupancy));
        let both = routes(&format!("{{pattern = 'occupancy:room:*', kind = 'occupancy'}}, {catch_all}"));
        assert_eq!(both.find("occupancy:room:1"), Some(Route::Channel(0)));
        assert_eq!(both.find("occupancy:*"), Some(Route::Occupancy));
    }

    #[test]
    fn no_rule_opens_internal_topics() {
        let routes = routes(r#"{pattern = "\u0001*", kind = 'state'}, {pattern = 'events:*', kind = 'room'}"#);
        assert_eq!(routes.find("\u{1}mqtt"), Some(Route::Internal));
        assert_eq!(routes.find("events:cluster"), Some(Route::Operators));
    }
}
