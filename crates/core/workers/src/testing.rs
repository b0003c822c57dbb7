//! Runs a worker's delivery without sockets, for the micro-benchmarks.

use std::{fmt, io::Write, sync::Arc, time::Instant};

use tickwire_pubsub::{Broadcast, OriginId, Stamp, Track};

use crate::{
    encoding::Encoding,
    outbox::{Bursts, Outbox, Tally},
};

/// Sockets that have joined one topic, and the messages of that topic.
pub struct Turns {
    outboxes: Vec<Outbox>,
    track: Track,
    bursts: Bursts,
    tally: Tally,
}

impl Turns {
    /// Creates `sockets` sockets that joined before the first update.
    #[must_use]
    pub fn joined(sockets: usize, encoding: &'static Encoding) -> Self {
        let (mut track, now, floor) = (Track::default(), Instant::now(), Some(Stamp::default()));
        let socket = || {
            let mut outbox = Outbox::new(encoding);
            outbox.open_join(0, OriginId(0));
            outbox.start_join(0, track.join(floor), floor, None, now);
            outbox
        };
        let outboxes = std::iter::repeat_with(socket).take(sockets).collect();
        Self { outboxes, track, bursts: Bursts::default(), tally: Tally::default() }
    }

    /// Delivers a batch of updates and writes to each socket once, as a worker does in one turn.
    ///
    /// # Panics
    /// If the writer fails.
    pub fn turn(&mut self, batch: &[Arc<Broadcast>], socket: &mut impl Write) {
        let Self { outboxes, track, bursts, tally } = self;
        let mut updates = batch.iter().filter_map(|message| Some((message, track.receive(message.stamp?)?)));
        let Some((first, number)) = updates.next() else { return };
        let burst = bursts.begin(Arc::clone(first), number, false);
        for (message, number) in updates {
            bursts.extend(burst, message, number);
        }
        for outbox in &mut *outboxes {
            if outbox.queue_burst(0, burst, bursts) {
                continue;
            }
            let messages = (0..).map_while(|index| bursts.message(burst, index));
            for (message, number, oldest_accepted_at) in messages {
                outbox.offer(0, &message, number, oldest_accepted_at);
            }
        }
        for outbox in outboxes {
            if !outbox.is_blocked() {
                outbox.write(socket, bursts, tally).expect("the benchmark's writer accepts all data or none");
            }
        }
        bursts.end(tally);
    }
}

impl fmt::Debug for Turns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Turns").field("sockets", &self.outboxes.len()).finish_non_exhaustive()
    }
}
