//! Passes new connections to the workers.

use std::{
    fmt,
    io::Write as _,
    sync::{Arc, atomic::Ordering},
};

use bytes::Bytes;

use crate::{
    client::Client,
    close::CloseReason,
    command::{Adoption, Command},
    link::{CustomLink, Link},
    pool::Pool,
    protocol::ProtocolNumber,
    shared::Shared,
    transport::Transport,
};

/// Why a connection was not accepted. The connection is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AdoptError {
    /// Too many connections already wait for a worker.
    #[error("too many connections wait for a worker")]
    Busy,
    /// The node is draining.
    #[error("the node is draining")]
    Draining,
    /// The socket cannot be made non-blocking.
    #[error("the connection is broken")]
    Broken,
}

impl Pool {
    /// Passes a connection to the worker with the fewest connections, after its handshake. `leftover` contains the bytes that the client has sent
    /// after it.
    ///
    /// # Errors
    /// If the connection cannot be accepted. It is closed then. If the node is draining, the client receives its
    /// [farewell](Client::farewell).
    pub fn adopt(
        &self,
        protocol: ProtocolNumber,
        transport: impl Into<Transport>,
        client: Arc<dyn Client>,
        leftover: Bytes,
    ) -> Result<(), AdoptError> {
        self.adopting().adopt(protocol, transport, client, leftover)
    }

    /// Passes several connections to the workers, and wakes each worker only once.
    pub fn adopting(&self) -> Adopting<'_> {
        Adopting { pool: self, to_wake: Vec::new() }
    }

    /// Opens a socket for a client without a connection of its own. `link` receives the number of its worker.
    ///
    /// # Errors
    /// If no worker can accept it, or `link` fails.
    pub fn open<L: CustomLink>(
        &self,
        protocol: ProtocolNumber,
        client: Arc<dyn Client>,
        link: impl FnOnce(u16) -> Result<L, AdoptError>,
    ) -> Result<(), AdoptError> {
        if self.0.node.draining.load(Ordering::Relaxed) {
            return Err(AdoptError::Draining);
        }
        let link = |worker| Ok(Link::Custom(Box::new(link(worker)?)));
        self.assign_to_worker(protocol, client, Bytes::new(), link)?.wake();
        Ok(())
    }

    /// Creates a link and queues it for the worker with the fewest connections. The caller must wake that worker.
    fn assign_to_worker(
        &self,
        protocol: ProtocolNumber,
        client: Arc<dyn Client>,
        leftover: Bytes,
        link: impl FnOnce(u16) -> Result<Link, AdoptError>,
    ) -> Result<&Arc<Shared>, AdoptError> {
        let load = |(_, worker): &(u16, &Arc<Shared>)| worker.connections.load(Ordering::Relaxed);
        let running = (0..).zip(&self.0.workers).filter(|(_, worker)| worker.commands.is_open());
        let (index, worker) = running.min_by_key(load).ok_or(AdoptError::Draining)?;
        let max = self.0.adopting_max;
        let more = |waiting| (waiting < max).then_some(waiting + 1);
        worker.adopting.try_update(Ordering::Relaxed, Ordering::Relaxed, more).map_err(|_| AdoptError::Busy)?;
        let link = link(index).inspect_err(|_| {
            worker.adopting.fetch_sub(1, Ordering::Relaxed);
        })?;
        worker.connections.fetch_add(1, Ordering::Relaxed);
        if worker.commands.queue(Command::Adopt(Box::new(Adoption { link, client, protocol, leftover }))) {
            return Ok(worker);
        }
        // The worker has ended since it was selected.
        worker.adopting.fetch_sub(1, Ordering::Relaxed);
        worker.connections.fetch_sub(1, Ordering::Relaxed);
        Err(AdoptError::Draining)
    }
}

/// Passes connections to the workers. They learn of them when it is dropped, or with [`wake`](Self::wake).
pub struct Adopting<'a> {
    pool: &'a Pool,
    to_wake: Vec<Arc<Shared>>,
}

impl Adopting<'_> {
    /// Passes one connection to a worker, like [`Pool::adopt`].
    ///
    /// # Errors
    /// See [`Pool::adopt`].
    pub fn adopt(
        &mut self,
        protocol: ProtocolNumber,
        transport: impl Into<Transport>,
        client: Arc<dyn Client>,
        leftover: Bytes,
    ) -> Result<(), AdoptError> {
        let transport = transport.into();
        if self.pool.0.node.draining.load(Ordering::Relaxed) {
            reject_transport(transport, &client.farewell(CloseReason::Shutdown));
            return Err(AdoptError::Draining);
        }
        let link = |_| transport.into_link().map_err(|_| AdoptError::Broken);
        let worker = self.pool.assign_to_worker(protocol, client, leftover, link)?;
        if !self.to_wake.iter().any(|known| Arc::ptr_eq(known, worker)) {
            self.to_wake.push(Arc::clone(worker));
        }
        Ok(())
    }
}

impl Adopting<'_> {
    /// Wakes the workers that received connections.
    pub fn wake(&mut self) {
        for worker in self.to_wake.drain(..) {
            worker.wake();
        }
    }
}

impl Drop for Adopting<'_> {
    fn drop(&mut self) {
        self.wake();
    }
}

impl fmt::Debug for Adopting<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Adopting").field("to_wake", &self.to_wake.len()).finish_non_exhaustive()
    }
}

/// Closes a connection that no worker accepts any more. Only the end of the handshake was written before, so the short farewell normally fits
/// into the send buffer. If not, the client sees only the end of the connection.
fn reject_transport(transport: Transport, farewell: &[u8]) {
    if let Ok(mut link) = transport.into_link()
        && link.write_all(farewell).is_ok()
    {
        link.finish();
    }
}
