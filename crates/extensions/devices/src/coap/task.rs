//! The task that owns the gateway: it reads datagrams and commands, and sends the gateway's output.

use std::{
    future::poll_fn,
    io,
    net::UdpSocket,
    pin::{Pin, pin},
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use hashbrown::HashMap;
use tickwire_access::revocations::RevocationWatch;
use tickwire_broker::Credential;
use tickwire_coap::{
    Host as _, Output, Peer, Refusal, RefusalKind, Server, Transport,
    dtls::{DtlsEvent, DtlsListener},
};
use tickwire_runtime::telemetry;
use tickwire_workers::catch_panic;
use tokio::{sync::mpsc, time::Sleep};
use tokio_util::sync::CancellationToken;

use super::{COMMANDS_MAX, CoapGateway, Command, datagrams::DatagramSocket, host::CoapHost};

/// How many batches of datagrams are read before the task yields to others.
const BATCHES_PER_TURN: usize = 8;

/// How often the timeouts of DTLS handshakes are checked.
const DTLS_TICK: Duration = Duration::from_millis(250);

/// A drain ends this many clients at a time and then pauses, so that their last datagrams fit into the send buffer.
const DRAINED_PER_TURN: usize = 256;
const DRAIN_PAUSE: Duration = Duration::from_millis(2);

/// How many messages of a DTLS connection are buffered until its permissions are known.
const UNCHECKED_MESSAGES_MAX: usize = 64;

/// The gateway with its sockets.
#[derive(Debug)]
pub(crate) struct CoapTask {
    gateway: CoapGateway,
    host: Arc<CoapHost>,
    server: Server,
    plain: Option<DatagramSocket>,
    secure: Option<SecurePort>,
    commands: mpsc::Receiver<Command>,
    connections: HashMap<Peer, mpsc::UnboundedSender<Bytes>>,
}

#[derive(Debug)]
struct SecurePort {
    socket: DatagramSocket,
    dtls: DtlsListener,
    tick_at: Instant,
    /// The connections that wait for a script to decide their permissions, with the messages that they have sent so
    /// far.
    unchecked: HashMap<Peer, Vec<Vec<u8>>>,
    /// The connections that have their permissions from the script.
    limited: HashMap<Peer, RevocationWatch>,
    checks: FuturesUnordered<BoxFuture<'static, (Peer, Result<Credential, Refusal>)>>,
}

/// Runs one step of the task. A panic is a bug, but it must not affect the other clients.
fn guarded<T>(work: impl FnOnce() -> T) -> Option<T> {
    catch_panic(work).map_err(|panic| telemetry::warn("internal_error", "panic in the CoAP gateway", &panic)).ok()
}

impl CoapTask {
    /// Must be called within the Tokio runtime, and only once for each gateway.
    pub(crate) fn new(gateway: &CoapGateway, plain: Option<UdpSocket>, secure: Option<UdpSocket>) -> io::Result<Self> {
        let shared = &gateway.0;
        let mut settings = shared.config.settings.clone();
        // Each observed ticker or room counts towards `limits.connections`. Requests with forged addresses must not be
        // able to use up that limit.
        settings.unverified_observations =
            settings.unverified_observations.min(shared.devices.core.limiter.open_max() / 4);
        let host = Arc::new(CoapHost::new(Arc::clone(&shared.devices)));
        let secure = secure.map(DatagramSocket::new).transpose()?.map(|socket| {
            let host = Arc::clone(&host);
            let now = Instant::now();
            let dtls = DtlsListener::new(shared.config.dtls, Box::new(move |name| host.pre_shared_key(name)), now);
            SecurePort {
                socket,
                dtls,
                tick_at: now,
                unchecked: HashMap::new(),
                limited: HashMap::new(),
                checks: FuturesUnordered::new(),
            }
        });
        Ok(Self {
            server: Server::new(Arc::clone(&shared.devices.broker), Arc::clone(&host) as _, settings),
            plain: plain.map(DatagramSocket::new).transpose()?,
            commands: shared.receiver.lock().take().expect("a gateway has one task"),
            connections: HashMap::new(),
            gateway: gateway.clone(),
            host,
            secure,
        })
    }

    /// Serves the clients until `drain` is cancelled. Then it tells the observers, and answers the requests that have
    /// begun.
    pub(crate) async fn run(mut self: Box<Self>, drain: CancellationToken) {
        let mut timer = pin!(tokio::time::sleep(Duration::ZERO));
        let mut drain_begun = pin!(drain.cancelled());
        let mut is_draining = false;
        poll_fn(|context| {
            is_draining = is_draining || drain_begun.as_mut().poll(context).is_ready();
            let has_ended = is_draining && self.server.drain(DRAINED_PER_TURN);
            let wait = self.turn(context);
            if has_ended {
                return Poll::Ready(());
            }
            wake_after(timer.as_mut(), if is_draining { wait.min(DRAIN_PAUSE) } else { wait }, context);
            Poll::Pending
        })
        .await;
        if let Some(port) = &mut self.secure {
            port.dtls.close_all(Instant::now());
        }
        self.send_output();
        self.gateway.0.clients.store(0, Ordering::Relaxed);
    }

    /// Handles the waiting input. Returns how long the task may sleep if no more arrives.
    fn turn(&mut self, context: &mut Context<'_>) -> Duration {
        let mut wait = Duration::ZERO;
        for _ in 0..BATCHES_PER_TURN {
            let has_read = self.read_plain(context) | self.read_secure(context) | self.read_commands(context);
            if !has_read && !wait.is_zero() {
                return self.secure.as_ref().map_or(wait, |_| wait.min(DTLS_TICK));
            }
            wait = guarded(|| self.server.poll(context)).unwrap_or(DRAIN_PAUSE);
            if self.send_output() {
                wait = Duration::ZERO;
            }
            self.gateway.0.clients.store(self.server.client_count(), Ordering::Relaxed);
        }
        Duration::ZERO
    }

    fn read_plain(&mut self, context: &mut Context<'_>) -> bool {
        let Some(socket) = &mut self.plain else { return false };
        let receive = |address, local, datagram: &[u8]| {
            guarded(|| self.server.receive(Peer { address, transport: Transport::Udp, link: 0, local }, datagram));
        };
        socket.poll_receive(context, receive).is_ready()
    }

    fn read_secure(&mut self, context: &mut Context<'_>) -> bool {
        let Some(SecurePort { socket, dtls, tick_at, .. }) = &mut self.secure else { return false };
        let now = Instant::now();
        let receive = |address, local, datagram: &[u8]| {
            guarded(|| dtls.receive(address, local, datagram, now));
        };
        let has_read = socket.poll_receive(context, receive).is_ready();
        let is_due = now >= *tick_at;
        if is_due {
            *tick_at = now + DTLS_TICK;
            guarded(|| dtls.tick(now));
        }
        self.handle_dtls_events() | self.open_checked(context) || has_read
    }

    /// Passes on the connections whose permissions a script has decided. Returns whether there were any.
    fn open_checked(&mut self, context: &mut Context<'_>) -> bool {
        let Some(SecurePort { dtls, unchecked, checks, limited, .. }) = &mut self.secure else { return false };
        let mut has_input = false;
        while let Poll::Ready(Some((peer, checked))) = checks.poll_next_unpin(context) {
            let Some(messages) = unchecked.remove(&peer) else { continue };
            has_input = true;
            guarded(|| match checked {
                Ok(identity) => {
                    limited.extend(self.host.watch_permissions(&identity).map(|permissions| (peer, permissions)));
                    self.server.link_opened(peer, Some(identity));
                    messages.iter().for_each(|message| self.server.receive(peer, message));
                }
                Err(refusal) => {
                    self.host.refused(peer.address, &refusal);
                    dtls.close(peer, Instant::now());
                }
            });
        }
        has_input
    }

    /// Returns whether any event was passed to the gateway.
    fn handle_dtls_events(&mut self) -> bool {
        let Some(SecurePort { socket, dtls, unchecked, checks, limited, .. }) = &mut self.secure else { return false };
        let mut has_input = false;
        while let Some(event) = dtls.next_event() {
            has_input |= !matches!(event, DtlsEvent::Send(..));
            guarded(|| match event {
                DtlsEvent::Send(peer, datagram) => socket.send(peer, &datagram),
                DtlsEvent::Opened(peer, identity) => match self.host.ask_for_permissions(&identity, peer) {
                    Some(checked) => {
                        unchecked.insert(peer, Vec::new());
                        checks.push(checked.map(move |checked| (peer, checked)).boxed());
                    }
                    None => self.server.link_opened(peer, Some(identity)),
                },
                DtlsEvent::Received(peer, message) => match unchecked.get_mut(&peer) {
                    Some(messages) if messages.len() < UNCHECKED_MESSAGES_MAX => messages.push(message),
                    Some(_) => self.host.refused(
                        peer.address,
                        &RefusalKind::Busy.because("the permissions of the key are not known yet"),
                    ),
                    None if let Some(checked) =
                        limited.get(&peer).and_then(|it| self.host.renew_permissions(it, peer)) =>
                    {
                        self.server.link_closed(peer);
                        unchecked.insert(peer, vec![message]);
                        checks.push(checked.map(move |checked| (peer, checked)).boxed());
                    }
                    None => self.server.receive(peer, &message),
                },
                DtlsEvent::Closed(peer) => {
                    limited.remove(&peer);
                    unchecked.remove(&peer);
                    self.server.link_closed(peer);
                }
                DtlsEvent::Refused(address, refusal) => self.host.refused(address, &refusal),
            });
        }
        has_input
    }

    fn read_commands(&mut self, context: &mut Context<'_>) -> bool {
        let mut commands = Vec::new();
        let has_read = self.commands.poll_recv_many(context, &mut commands, COMMANDS_MAX).is_ready();
        for command in commands {
            guarded(|| self.run_command(command));
        }
        has_read
    }

    fn run_command(&mut self, command: Command) {
        match command {
            Command::Opened { peer, identity, frames } => {
                self.connections.insert(peer, frames);
                self.server.link_opened(peer, identity);
            }
            Command::Frame(peer, frame) => self.server.receive(peer, &frame),
            Command::Written(peer, bytes) => self.server.link_written(peer, bytes),
            Command::Abort(peer, refusal) => self.server.abort_link(peer, &refusal),
            Command::Closed(peer) => {
                self.connections.remove(&peer);
                self.server.link_closed(peer);
            }
            Command::Inspect(read) => read(&self.server),
        }
    }

    /// Sends the gateway's output. Returns whether this has produced new input for it, such as a closed DTLS
    /// connection.
    fn send_output(&mut self) -> bool {
        self.server.take_output(|output| match output {
            Output::Send(peer, message) => match peer.transport {
                Transport::Udp => self.plain.iter().for_each(|socket| socket.send(peer, message)),
                Transport::Dtls => {
                    guarded(|| self.secure.iter_mut().for_each(|port| port.dtls.send(peer, message, Instant::now())));
                }
                Transport::Tcp | Transport::Tls => {
                    // A connection that has ended reports that itself.
                    let _ = self.connections.get(&peer).map(|frames| frames.send(Bytes::copy_from_slice(message)));
                }
            },
            Output::Close(peer) => drop(self.connections.remove(&peer)),
        });
        self.handle_dtls_events()
    }
}

/// Wakes the task after `wait` at the latest. Waking early costs less than moving the timer for each datagram.
fn wake_after(mut timer: Pin<&mut Sleep>, wait: Duration, context: &mut Context<'_>) {
    if wait.is_zero() {
        return context.waker().wake_by_ref();
    }
    let at = tokio::time::Instant::now() + wait;
    if timer.is_elapsed() || at + Duration::from_millis(1) < timer.deadline() {
        timer.as_mut().reset(at);
    }
    if timer.poll(context).is_ready() {
        context.waker().wake_by_ref();
    }
}
