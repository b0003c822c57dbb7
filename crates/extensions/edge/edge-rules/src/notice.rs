//! The messages of a link that version 0.4.0 does not know, and skips.

use std::time::Duration;

use tickwire_pubsub::Pattern;

/// A notice of an edge node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SiteNotice {
    /// It knows notices, and wants heartbeats at this interval.
    Terms(Duration),
    /// It has got so many bytes of frames on this link.
    Received(u64),
}

/// A notice of the core.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CoreNotice {
    /// Before heartbeats and frames.
    Mark(Mark),
    /// Before the rules, and after each change.
    Limits(SendLimits),
}

/// Tells a site how old the next messages are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mark {
    /// When it has left the core, since the start of the link.
    pub sent: Duration,
    /// How long updates had waited for the line by then.
    pub behind: Duration,
}

/// The core refuses messages beyond these limits, so the site must not acknowledge them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SendLimits {
    /// The devices that the site may speak for.
    pub devices: Vec<Pattern>,
    /// The size of topic, properties and payload together.
    pub message_bytes: usize,
}
