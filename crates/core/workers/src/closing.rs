//! Closes sockets.

use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::{
    close::CloseReason, command::Command, inbox::Arrivals, socket::State, sockets::LINGER, timers::TimerKind,
    turn::EventLoop, worker::Worker,
};

/// Whether a socket is closed because its client violated a rule or a limit. Other reasons are normal or were logged before.
const fn is_refusal(reason: CloseReason) -> bool {
    !matches!(
        reason,
        CloseReason::ClientClose
            | CloseReason::ConnectionLost
            | CloseReason::IdleTimeout
            | CloseReason::InternalError
            | CloseReason::Disconnected
            | CloseReason::TokenExpired
            | CloseReason::MaxConnectionAge
            | CloseReason::Shutdown
    )
}

impl EventLoop {
    /// Closes the sockets that were scheduled in this turn.
    pub(crate) fn close_scheduled(&mut self) {
        while let Some((key, reason)) = self.worker.sockets.scheduled_closes.pop() {
            self.close(key, reason);
        }
    }

    fn close(&mut self, key: usize, reason: CloseReason) {
        let worker = &mut self.worker;
        let Some(socket) = worker.sockets.get_mut(key) else { return };
        if matches!(socket.state, State::Closing | State::Lingering) {
            return self.remove(key);
        }
        worker.shared.node.note_closed(socket.closed(reason, worker.now));
        if reason == CloseReason::SlowConsumer || reason == CloseReason::InternalError {
            // A slow consumer would not read the queued data, and after a panic the outbox may be inconsistent.
            socket.outbox.clear();
        }
        let has_connection = socket.link.as_custom().is_none();
        self.disconnects.count(reason);
        if is_refusal(reason) {
            worker.log_refusal(
                key,
                reason.as_str(),
                "a socket is closed because its client violated a limit or the protocol",
            );
        }
        match self.end_protocol(key, reason) {
            Some(farewell) if has_connection => self.worker.sockets.begin_close(key, farewell, self.worker.now),
            _ if has_connection => self.remove(key),
            _ => {
                // Queued messages go to the custom link, or are dropped.
                self.worker.sockets.write(key);
                self.remove(key);
            }
        }
    }

    /// Lets the protocol end what the client does. Returns its last data.
    fn end_protocol(&mut self, key: usize, reason: CloseReason) -> Option<Bytes> {
        let Self { worker, protocols, .. } = self;
        let protocol = worker.sockets.get_mut(key)?.protocol;
        let farewell = protocols[usize::from(protocol.0)].closing(worker, key, reason);
        worker.unsubscribe_all(key);
        farewell
    }

    fn remove(&mut self, key: usize) {
        let Self { worker, protocols, .. } = self;
        let Some(mut socket) = worker.sockets.slab.try_remove(key) else { return };
        socket.link.deregister(&worker.registry);
        protocols[usize::from(socket.protocol.0)].removed(key);
        worker.meters.connections.decrement(1.0);
        worker.release_connection();
    }

    /// Ends all protocols and drops all sockets, including connections that were not taken from the queue yet.
    pub(crate) fn exit(mut self) {
        let keys: Vec<usize> = self.worker.sockets.slab.iter().map(|(key, _)| key).collect();
        for key in keys {
            self.end_protocol(key, CloseReason::Shutdown);
            self.remove(key);
        }
        for protocol in &mut self.protocols {
            protocol.exit();
        }
        let mut worker = self.worker;
        worker.commands.extend(worker.shared.commands.close());
        for command in std::mem::take(&mut worker.commands) {
            if matches!(command, Command::Adopt(_)) {
                worker.release_connection();
            }
        }
        worker.shared.pubsub.detach(worker.shared.sink);
        // No more messages arrive. This releases the back-pressure if the inbox was full.
        worker.shared.inbox.take(&mut Arrivals::default());
    }
}

impl Worker {
    /// Checks whether a client still reads the data in front of its close frame. Slow readers get more time, so that they learn why the socket
    /// was closed. Clients that have stopped reading are disconnected.
    pub(crate) fn check_linger(&mut self, key: usize, until: Instant) {
        let Some(socket) = self.sockets.get_mut(key) else { return };
        let again =
            socket.blocked_since.filter(|_| socket.state == State::Closing).map(|since| (since + LINGER).min(until));
        match again {
            Some(at) if at > self.now => self.sockets.set_timer(key, at, TimerKind::Linger { until }),
            _ => self.sockets.schedule_close(key, CloseReason::ConnectionLost),
        }
    }

    /// Closes all sockets, evenly distributed over `spread`, so that their clients reconnect to other nodes one after the other. The first is
    /// closed immediately, so a node with a single client does not wait.
    pub(crate) fn drain(&mut self, spread: Duration) {
        let open = self.sockets.slab.iter().filter(|(_, socket)| socket.is_open());
        let sockets: Vec<usize> = open.map(|(key, _)| key).collect();
        self.set_timers_evenly(sockets, spread, TimerKind::Drain);
    }

    /// Sets a timer for each of these sockets. The first one fires at once, and the last one before `spread` is over.
    pub(crate) fn set_timers_evenly(&mut self, sockets: Vec<usize>, spread: Duration, kind: TimerKind) {
        let Ok(count) = u32::try_from(sockets.len()) else { return };
        for (index, key) in (0..).zip(sockets) {
            let at = spread * index / count;
            self.sockets.set_timer(key, self.now + at, kind);
        }
    }
}
