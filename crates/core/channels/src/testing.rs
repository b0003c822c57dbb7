//! Runs a worker's delivery without sockets, for the micro-benchmarks.

use std::{io::Write, sync::Arc};

use tickwire_pubsub::Broadcast;

use crate::{encoding::encoding, serializer::WireFormat};

/// Sockets that have joined one topic, and the messages of that topic.
#[derive(Debug)]
pub struct Turns(tickwire_workers::testing::Turns);

impl Turns {
    /// Creates `sockets` sockets that joined before the first update.
    #[must_use]
    pub fn joined(sockets: usize, format: WireFormat) -> Self {
        Self(tickwire_workers::testing::Turns::joined(sockets, encoding(format.into())))
    }

    /// Delivers a batch of updates and writes to each socket once, as a worker does in one turn.
    ///
    /// # Panics
    /// If the writer fails.
    pub fn turn(&mut self, batch: &[Arc<Broadcast>], socket: &mut impl Write) {
        self.0.turn(batch, socket);
    }
}
