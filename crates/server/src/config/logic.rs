//! The limits of scripts.

use std::time::Duration;

use tickwire_logic::Limits;

/// `[logic]`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogicConfig {
    pub(crate) limits: Limits,
    /// The part of a core that all scripts may use.
    pub(crate) cpu: f64,
    /// How long a client waits for its guard, and an effect for its receiver.
    pub(crate) wait: Duration,
    /// How long the input of a computed symbol waits for earlier changes of the other inputs.
    pub(crate) input_wait: Duration,
    /// For each script.
    pub(crate) effects_per_second: u32,
    /// The largest payload that a script may put in the place of a smaller one. Several must fit into the outbox of a socket.
    pub(crate) payload_bytes: usize,
}
