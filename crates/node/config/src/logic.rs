//! The limits of scripts.

use std::time::Duration;

use tickwire_logic::Limits;

/// `[logic]`.
#[derive(Debug, Clone, Copy)]
pub struct LogicConfig {
    pub limits: Limits,
    /// The part of a core that all scripts may use.
    pub cpu: f64,
    /// How long a client waits for its guard, and an effect for its receiver.
    pub wait: Duration,
    /// How long the input of a computed symbol waits for earlier changes of the other inputs.
    pub input_wait: Duration,
    /// For each script.
    pub effects_per_second: u32,
    /// The largest payload that a script may put in the place of a smaller one. Several must fit into the outbox of a socket.
    pub payload_bytes: usize,
}
