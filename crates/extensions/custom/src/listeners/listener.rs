//! Runs the function of a custom listener for each connection, and closes connections that time out.

use std::{fmt, net::SocketAddr, sync::Arc, time::Duration};

use ::metrics::counter;
use futures_util::future::BoxFuture;
use tickwire_access::admission;
use tickwire_config::Config;
use tickwire_node::protocols::listener::{AcceptedStream, ByteStream, PortProtocol};
use tickwire_runtime::telemetry;
use tickwire_workers::{CloseReason, metrics::DISCONNECTS};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::Semaphore,
    task::JoinHandle,
    time::{Instant, sleep_until, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::{Connection, connection::SharedSocket};
use crate::{AppValue, CustomCode, CustomFuture, Error, function::Function};

/// How long a function may take to send a final message, and how long its client then has to read it.
const GOODBYE: Duration = Duration::from_secs(1);

/// The most connections of a listener whose functions have not started yet. They pile up while custom code blocks its
/// threads.
const STARTING_MAX: usize = 16_384;

/// A custom listener of the program.
#[derive(Clone)]
pub struct ListenerEntry {
    /// The key of its address in `listen.app`.
    pub name: &'static str,
    /// Serves one connection.
    pub serve: Arc<dyn Fn(AppValue, Connection) -> CustomFuture<()> + Send + Sync>,
}

/// A custom listener on a running node.
pub(crate) struct CustomListener {
    code: Arc<CustomCode>,
    entry: ListenerEntry,
    function: Arc<Function>,
    starting: Arc<Semaphore>,
}

impl CustomListener {
    /// The listener with this name. `None` if the program has none.
    pub(crate) fn find(code: &Arc<CustomCode>, name: &str) -> Option<Self> {
        let entry = code.program.listeners.iter().find(|entry| entry.name == name)?.clone();
        let function = code.functions.get("port", entry.name);
        Some(Self { code: Arc::clone(code), entry, function, starting: Arc::new(Semaphore::new(STARTING_MAX)) })
    }
}

impl PortProtocol for CustomListener {
    fn has_proxy_protocol(&self) -> bool {
        self.code.gateway.devices.limits.proxy_protocol
    }

    /// This runs on the runtime of the node.
    fn serve(&self, stream: AcceptedStream, admitted: admission::Connection, login_by: Instant) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let certificate = stream.certificate();
            let stream = stream.into_bytes().await;
            let gateway = Arc::clone(&self.code.gateway);
            let peer = admitted.peer;
            let socket =
                Arc::new(SharedSocket::new(self.entry.name, stream, admitted.clone(), gateway.idle_timeout_max()));
            let listing = self.code.connections.add(&socket);
            let connection = Connection { gateway, certificate, socket: Arc::clone(&socket) };
            let Ok(mut function) = self.start(connection).map(AbortOnDropHandle::new) else { return };

            let inbox = &socket.inbox;
            let (reason, has_returned) = tokio::select! {
                returned = &mut function => (returned.unwrap_or(CloseReason::InternalError), true),
                reason = self.watch(&socket, peer, login_by) => (reason, false),
            };

            drop(listing);
            inbox.end(reason);
            inbox.close_session();
            counter!(DISCONNECTS, "reason" => inbox.ended().unwrap_or(reason).as_str()).increment(1);

            if !has_returned && inbox.is_logged_in() {
                let _ = timeout(GOODBYE, &mut function).await;
            }
            drop(function);
            if let Some(stream) = socket.take() {
                let _ = timeout(GOODBYE, Box::pin(close(stream))).await;
            }
        })
    }
}

impl CustomListener {
    /// Starts the custom function. Its result says why the connection ends.
    fn start(&self, connection: Connection) -> Result<JoinHandle<CloseReason>, Error> {
        let value = self.code.value()?;
        let starting = Arc::clone(&self.starting).try_acquire_owned();
        let starting = starting.map_err(|_| Error::busy(format!("{STARTING_MAX} connections wait for custom code")))?;
        let socket = Arc::clone(&connection.socket);
        let running = self.function.begin();
        let serve = Arc::clone(&self.entry.serve);
        Ok(self.code.spawn_for_listener(async move {
            drop(starting);
            let result = running.run(async move { serve(value, connection).await }).await;
            let is_over = socket.state.lock().is_lost || socket.inbox.ended().is_some();
            match result {
                Ok(()) => CloseReason::ClientClose,
                Err(error) if error.is_panic => CloseReason::InternalError,
                // Most functions end with the error of a read.
                Err(_) if is_over => CloseReason::ConnectionLost,
                Err(error) => {
                    tracing::debug!(%error, "a custom listener has closed a connection");
                    running.answered_with(&error);
                    CloseReason::ProtocolError
                }
            }
        }))
    }

    /// Resolves when the node must close the connection.
    async fn watch(&self, socket: &SharedSocket, peer: SocketAddr, login_by: Instant) -> CloseReason {
        let gateway = &self.code.gateway;
        let draining = gateway.core.lifecycle.frontend.cancelled();
        let retires_at = gateway.core.limiter.retires_at().map(Instant::from_std);
        let mut drained_at = None;
        loop {
            let inbox = &socket.inbox;
            if let Some(reason) = inbox.ended() {
                return reason;
            }
            let now = Instant::now();
            let login_by = (!inbox.is_logged_in()).then_some(login_by);
            if login_by.is_some_and(|at| at <= now) {
                let detail =
                    format_args!("{peer}: no login at the port {:?} in limits.header_timeout", self.entry.name);
                telemetry::refused("login_timeout", "connection refused", &detail);
            }

            let deadlines = [
                (login_by, CloseReason::IdleTimeout),
                (inbox.expires_at().map(Instant::from_std), CloseReason::TokenExpired),
                (retires_at, CloseReason::MaxConnectionAge),
                (drained_at, CloseReason::Shutdown),
            ];
            let idle = (socket.idle_at(), CloseReason::IdleTimeout);
            let deadlines = deadlines.into_iter().filter_map(|(at, reason)| Some((at?, reason)));
            let (at, reason) = deadlines.min_by_key(|(at, _)| *at).filter(|(at, _)| *at < idle.0).unwrap_or(idle);
            if at <= now {
                return reason;
            }

            tokio::select! {
                () = sleep_until(at) => {}
                () = inbox.changed.notified() => {}
                () = draining.cancelled(), if drained_at.is_none() => {
                    // The clients must not all reconnect at once.
                    let spread = gateway.core.settings.load().config.drain.spread;
                    drained_at = Some(Instant::now() + spread.mul_f64(fastrand::f64()));
                }
            }
        }
    }
}

/// Closing a connection with unread bytes resets it, and the client loses the last bytes. So this waits until the
/// client closes.
async fn close(mut stream: Box<dyn ByteStream>) -> std::io::Result<()> {
    stream.shutdown().await?;
    while stream.read(&mut [0; 512]).await? > 0 {}
    Ok(())
}

/// Warnings about listeners without an address, and about addresses without a listener.
pub(crate) fn address_warnings(listeners: &[ListenerEntry], config: &Config) -> Vec<String> {
    let addresses = &config.listen.custom;
    let closed = listeners.iter().filter(|listener| addresses.iter().all(|set| set.name != listener.name));
    let closed = closed
        .map(|ListenerEntry { name, .. }| format!("the program's port {name:?} is closed; set listen.app.{name}"));
    let unused = addresses.iter().filter(|set| listeners.iter().all(|listener| listener.name != set.name));
    closed
        .chain(unused.map(|set| format!("{} has no effect, because the program has no such port", set.key())))
        .collect()
}

impl fmt::Debug for ListenerEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl fmt::Debug for CustomListener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.entry.fmt(f)
    }
}
