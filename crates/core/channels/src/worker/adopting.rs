//! Passes new connections to the workers.

use std::{fmt, sync::Arc};

use bytes::Bytes;

use super::{AdoptError, PHOENIX, Transport, Workers};
use crate::socket::SocketInfo;

impl Workers {
    /// Passes a connection to the worker with the fewest connections, after its upgrade. `leftover` contains the bytes that the client has sent
    /// after its request.
    ///
    /// # Errors
    /// If the connection cannot be accepted. It is closed then. If the node is draining, the client receives 1012 `shutdown`.
    pub fn adopt(
        &self,
        transport: impl Into<Transport>,
        info: Arc<SocketInfo>,
        leftover: Bytes,
    ) -> Result<(), AdoptError> {
        self.adopting().adopt(transport, info, leftover)
    }

    /// Passes several connections to the workers, and wakes each worker only once.
    pub fn adopting(&self) -> Adopting<'_> {
        Adopting(self.pool.adopting())
    }
}

/// Passes connections to the workers. Dropping it wakes the workers that received some.
#[must_use = "the workers are woken when this is dropped"]
pub struct Adopting<'a>(tickwire_workers::Adopting<'a>);

impl Adopting<'_> {
    /// Passes one connection to a worker, like [`Workers::adopt`].
    ///
    /// # Errors
    /// See [`Workers::adopt`].
    pub fn adopt(
        &mut self,
        transport: impl Into<Transport>,
        info: Arc<SocketInfo>,
        leftover: Bytes,
    ) -> Result<(), AdoptError> {
        self.0.adopt(PHOENIX, transport, info, leftover)
    }
}

impl Drop for Adopting<'_> {
    fn drop(&mut self) {
        self.0.wake();
    }
}

impl fmt::Debug for Adopting<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
