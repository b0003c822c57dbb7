//! The rules that an edge node gets from the core cluster, in the form in which they are sent and saved.

use std::time::Duration;

use tickwire_pubsub::Pattern;

/// The settings of the core cluster that also apply at an edge location.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rules {
    /// The channel rules, in their order.
    pub channels: Vec<Channel>,
    /// `auth.anonymous.read`
    pub anonymous_read: bool,
    /// `auth.anonymous.write`
    pub anonymous_write: bool,
    /// `auth.logic`
    pub permissions_script: Option<String>,
    /// The topics that the edge location may read.
    pub allow: Vec<Pattern>,
    /// The topics that it may send.
    pub publish: Vec<Pattern>,
}

/// A channel rule. Its kind and its permissions are spelled as in the settings.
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
    /// The shortest time between two events of a shared state.
    pub tick: Duration,
    /// How many messages are kept for a user who is not connected.
    pub offline_messages: usize,
}
