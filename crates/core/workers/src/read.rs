//! Accepts connections and reads from them.

use std::{
    io::{self, Read},
    sync::atomic::Ordering,
};

use mio::Token;
use tickwire_faults::{Unit, point};

use crate::{close::CloseReason, command::Adoption, panics::catch_panic, socket::Socket, turn::EventLoop};

impl EventLoop {
    /// Takes over a connection.
    pub(crate) fn adopt(&mut self, Adoption { mut link, client, protocol, leftover }: Adoption) {
        let Self { worker, protocols, .. } = self;
        worker.shared.adopting.fetch_sub(1, Ordering::Relaxed);
        if let Some(bytes) = worker.config.send_buffer
            && let Err(error) = link.set_send_buffer(bytes)
        {
            tracing::debug!(%error, "cannot set the size of a connection's send buffer");
        }
        let entry = worker.sockets.slab.vacant_entry();
        let key = entry.key();
        if let Err(error) = link.register(&worker.registry, Token(key)) {
            tracing::warn!(%error, "cannot register a connection with the event poll; it is closed");
            return worker.release_connection();
        }
        worker.next_socket += 1;
        entry.insert(Box::new(Socket::new(worker.next_socket, link, client, protocol, worker.now)));
        worker.meters.connections.increment(1.0);
        protocols[usize::from(protocol.0)].opened(worker, key);
        worker.check_lifetime(key);
        if worker.sockets.get_mut(key).is_some_and(|socket| socket.link.has_more()) {
            worker.sockets.mark_ready(key);
        }
        if worker.shared.node.draining.load(Ordering::Relaxed) {
            return worker.sockets.schedule_close(key, CloseReason::Shutdown);
        }
        if !leftover.is_empty()
            && let Err(panic) = catch_panic(|| self.handle_bytes(key, &leftover))
        {
            self.worker.connection_crashed(key, &panic);
        }
    }

    /// Reads once from a socket. Remaining data is read in the next turn, so that one busy client does not delay the others.
    pub(crate) fn read(&mut self, key: usize) {
        let sockets = &mut self.worker.sockets;
        if !sockets.may_read(key) {
            return;
        }
        let Some(socket) = sockets.slab.get_mut(key) else { return };
        let read = match socket.link.read(&mut self.read_buffer) {
            Ok(0) => return sockets.schedule_close(key, CloseReason::ConnectionLost),
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return sockets.mark_ready(key),
            Err(_) => return sockets.schedule_close(key, CloseReason::ConnectionLost),
        };
        // A short read has emptied the kernel's buffer, and the poll reports new data. But the poll reports the end of a connection only once.
        if read == self.read_buffer.len() || socket.read_closed || socket.link.has_more() {
            sockets.mark_ready(key);
        }
        let buffer = std::mem::take(&mut self.read_buffer);
        self.handle_bytes(key, &buffer[..read]);
        self.read_buffer = buffer;
    }

    /// Passes data from a client to its protocol. Data is ignored once the socket is being closed.
    fn handle_bytes(&mut self, key: usize, bytes: &[u8]) {
        let Self { worker, protocols, .. } = self;
        let Some(socket) = worker.sockets.get_mut(key).filter(|socket| socket.is_open()) else { return };
        point(Unit::Connection, || socket.client.peer());
        socket.last_received_at = worker.now;
        protocols[usize::from(socket.protocol.0)].received(worker, key, bytes);
    }
}
