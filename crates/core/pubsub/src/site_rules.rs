//! The rules for topics that an edge node gets from the core cluster. `tickwire-edge` has released both types, so they must not change.

use std::time::Duration;

use crate::Pattern;

/// The settings of the core that also hold at a site.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rules {
    /// The `[[channel]]` entries in their order.
    pub channels: Vec<Channel>,
    /// `auth.anonymous.read`
    pub anonymous_read: bool,
    /// `auth.anonymous.write`
    pub anonymous_write: bool,
    /// `auth.logic`
    pub rights_script: Option<String>,
    /// Always true. Without it, sites of version 0.7.0 let a catch-all take the topics of trades.
    pub trade_topics: bool,
    /// The topics that the site may read.
    pub allow: Vec<Pattern>,
    /// The topics that it may send.
    pub publish: Vec<Pattern>,
}

/// A `[[channel]]` entry, with the words of the settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Channel {
    /// Its topics.
    pub pattern: Pattern,
    /// Its kind.
    pub kind: String,
    /// Who may join.
    pub join: String,
    /// Who may send.
    pub write: String,
    /// The script that guards it.
    pub guard: Option<String>,
    /// The shortest time between two events of a state.
    pub tick: Duration,
    /// How many messages are kept for a user who is not connected.
    pub offline_messages: usize,
}
