//! Asks some clients to reconnect, so that other nodes get them.

use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use crate::{command::Command, pool::Pool, timers::TimerKind, worker::Worker};

/// The part of [`Pool::retire`] for one worker.
pub(crate) struct Retirement {
    sockets: usize,
    opened_before: Instant,
    spread: Duration,
    chosen: oneshot::Sender<usize>,
}

impl Pool {
    /// Closes some sockets that were opened before a time, as if they had reached their maximum age. The closes are evenly distributed over
    /// `spread`. Returns how many sockets were chosen, which is at most `sockets`.
    ///
    /// Sockets with a custom link stay, because they have no connection that could go to another node.
    pub async fn retire(&self, sockets: usize, opened_before: Instant, spread: Duration) -> usize {
        let mut remaining = sockets;
        // The workers are asked in turn, so that the next ones make up for a worker with too few old sockets.
        for (index, worker) in self.0.workers.iter().enumerate() {
            let share = remaining.div_ceil(self.count() - index);
            let (chosen, answer) = oneshot::channel();
            let retirement = Retirement { sockets: share, opened_before, spread, chosen };
            worker.commands.send(Command::Retire(Box::new(retirement)));
            remaining -= answer.await.unwrap_or(0);
        }
        sockets - remaining
    }
}

impl Worker {
    pub(crate) fn retire(&mut self, Retirement { sockets, opened_before, spread, chosen }: Retirement) {
        let open = self.sockets.slab.iter().filter(|(_, socket)| socket.is_open() && !socket.link.is_custom());
        let old = open.filter(|(_, socket)| socket.opened_at < opened_before);
        let keys: Vec<usize> = old.map(|(key, _)| key).take(sockets).collect();
        // The caller may have stopped waiting.
        let _ = chosen.send(keys.len());
        self.set_timers_evenly(keys, spread, TimerKind::Retire);
    }
}
