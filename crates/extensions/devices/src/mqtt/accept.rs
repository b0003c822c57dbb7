//! Accepts connections: reads the first packet, identifies the client, finds its session, and gives the connection to a
//! worker.

use std::{io, net::IpAddr, num::NonZeroU32, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{FutureExt as _, future::BoxFuture};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tickwire_access::{
    admission::{Connection, LimitExceeded},
    gate,
    gate::Denied,
};
use tickwire_auth::{AuthError, Identity, Principal};
use tickwire_broker::{ConnectRefusal, Connecting, has_too_many_levels};
use tickwire_channels::{CloseCode, Workers, websocket::close_frame};
use tickwire_mqtt::{Connect, ConnectStart, DecodeError, Dialect, Packet, PacketLength, Reason, Version, Will, write};
use tickwire_node::protocols::listener::{AcceptedStream, PortProtocol, Takeover};
use tickwire_runtime::telemetry;
use tickwire_workers::{Adopting, Pool, Transport};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpStream,
    time::{Instant, error::Elapsed},
};

use super::{
    PROTOCOL,
    client::MqttClient,
    publish::{ALIAS_MAX, RECEIVE_MAXIMUM},
    websocket,
    websocket::FramedStart,
};
use crate::{
    messages::{Devices, ShownTopic, TopicKind, TopicRules, is_to_user, session_id},
    metrics,
};

/// The longest first packet. It has at most a will, a user name and a password, each shorter than 64 KiB.
const CONNECT_BYTES_MAX: usize = 512 * 1024;

/// By default, a Mosquitto bridge has a will below this topic. Clients cannot publish there, so the will is ignored.
/// Refusing it would lock the bridge out.
const BRIDGE_STATES: &str = "$SYS/broker/connection/";

/// How long a refused client may take to read why.
const GOODBYE: Duration = Duration::from_secs(1);

/// Opens MQTT connections.
#[derive(Debug)]
pub(crate) struct Gateway {
    pub(crate) devices: Arc<Devices>,
    pub(crate) workers: Workers,
}

/// How a client has connected.
struct Arrival {
    connection: Connection,
    /// The name in its certificate.
    certificate: Option<String>,
    /// For a WebSocket, the decoder and the bytes that followed the first packet.
    framed: Option<Box<FramedStart>>,
}

/// Why a client may not connect.
#[derive(Debug)]
struct Refused {
    reason: Reason,
    cause: String,
}

impl From<Reason> for Refused {
    fn from(reason: Reason) -> Self {
        Self { reason, cause: format!("{reason:?}") }
    }
}

impl From<Denied> for Refused {
    fn from(error: Denied) -> Self {
        let reason = match error {
            _ if error.is_temporary() => Reason::ServerUnavailable,
            Denied::Credential(AuthError::Forbidden(_) | AuthError::Unauthorized { .. }) | Denied::Guard(_) => {
                Reason::NotAuthorized
            }
            _ => Reason::BadCredentials,
        };
        Self { reason, cause: error.to_string() }
    }
}

impl From<ConnectRefusal> for Refused {
    fn from(refusal: ConnectRefusal) -> Self {
        let reason = match refusal {
            ConnectRefusal::TooManySessions => Reason::QuotaExceeded,
            ConnectRefusal::Unavailable => Reason::ServerUnavailable,
        };
        Self { reason, cause: refusal.to_string() }
    }
}

impl From<LimitExceeded> for Refused {
    fn from(exceeded: LimitExceeded) -> Self {
        Self { reason: Reason::QuotaExceeded, cause: exceeded.detail().to_owned() }
    }
}

impl PortProtocol for Gateway {
    /// Serves a connection until a worker has it, or it is refused.
    fn serve(&self, mut stream: AcceptedStream, connection: Connection, until: Instant) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (mut bytes, mut unread) = stream.take_read();
            let read = tokio::time::timeout_at(until, read_packet(&mut unread, &mut bytes)).await;
            let Some(len) = first_packet(read) else { return };
            let (packet, rest) = bytes.split_at(len);
            let how = Arrival { connection, certificate: stream.certificate(), framed: None };
            let opened = self.open(packet, how).await;
            self.answer(stream, opened, Bytes::copy_from_slice(rest)).await;
        })
    }

    fn has_proxy_protocol(&self) -> bool {
        self.devices.limits.proxy_protocol
    }

    fn workers(&self) -> Option<&Pool> {
        Some(self.workers.pool())
    }

    fn take_over(
        self: Arc<Self>,
        stream: mio::net::TcpStream,
        read: &[u8],
        connection: &Connection,
        adopting: &mut Adopting<'_>,
    ) -> Takeover {
        let (packet, rest) = match PacketLength::read(read, CONNECT_BYTES_MAX) {
            Ok(PacketLength::Known(len)) if len <= read.len() => read.split_at(len),
            _ => return Takeover::Declined(stream),
        };
        let packet = Bytes::copy_from_slice(packet);
        let leftover = Bytes::copy_from_slice(rest);
        let how = Arrival { connection: connection.clone(), certificate: None, framed: None };
        let gateway = Arc::clone(&self);
        let mut opening = Box::pin(async move { gateway.open(&packet, how).await });
        // Verifying a token's signature is too slow for the thread that accepts connections.
        let is_costly = ConnectStart::read(read).is_some_and(|start| start.has_password);
        let opened = if is_costly { None } else { opening.as_mut().now_or_never() };
        if let Some(Ok(client)) = opened {
            self.adopt(adopting, Ok(Transport::Prepared(stream.into())), client, leftover);
            return Takeover::Done;
        }
        Takeover::Later(Box::pin(async move {
            let opened = match opened {
                Some(opened) => opened,
                None => opening.await,
            };
            if let Ok(stream) = TcpStream::from_std(stream.into()) {
                self.answer(AcceptedStream::Plain(stream, Vec::new()), opened, leftover).await;
            }
        }))
    }

    fn refuse(&self, stream: AcceptedStream) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            let mut stream = stream.into_bytes().await;
            let mut bytes = Vec::new();
            // Closing a connection with unread bytes resets it, and the client loses the response.
            read_packet(&mut stream, &mut bytes).await?;
            refuse(&mut stream, &write::refused(Dialect::of_connect(&bytes).version(), Reason::QuotaExceeded)).await
        })
    }
}

impl Gateway {
    /// Gives a connection to a worker, or tells its client why it is refused.
    async fn answer(&self, stream: AcceptedStream, opened: Result<MqttClient, Bytes>, leftover: Bytes) {
        match opened {
            Ok(client) => self.adopt(&mut self.workers.pool().adopting(), stream.into_transport(), client, leftover),
            Err(refusal) => {
                let _ = tokio::time::timeout(GOODBYE, refuse(&mut stream.into_bytes().await, &refusal)).await;
            }
        }
    }

    /// Serves a connection whose packets are in WebSocket messages. `into_transport` takes the connection from the HTTP
    /// server, with the bytes that were already read.
    pub(crate) async fn serve_websocket(
        &self,
        upgraded: Upgraded,
        connection: Connection,
        into_transport: impl FnOnce(Upgraded) -> Option<io::Result<(Transport, Bytes)>>,
    ) {
        let mut stream = TokioIo::new(upgraded);
        let until = Instant::now() + self.devices.settings().config.limits.header_timeout;
        let mut framed = Box::<FramedStart>::default();
        let mut unread = Vec::new();
        let read = tokio::time::timeout_at(until, framed.read(&mut stream, &mut unread, CONNECT_BYTES_MAX)).await;
        let Some(len) = first_packet(read) else { return };
        let packet: Vec<u8> = framed.packets.drain(..len).collect();
        let how = Arrival { connection, certificate: None, framed: Some(framed) };
        match self.open(&packet, how).await {
            Ok(client) => {
                let Some(transport) = into_transport(stream.into_inner()) else {
                    return tracing::error!("upgraded connection has an unknown type; this is a bug");
                };
                let (transport, more) = match transport {
                    Ok((transport, more)) => (Ok(transport), more),
                    Err(error) => (Err(error), Bytes::new()),
                };
                let leftover = [unread, more.to_vec()].concat().into();
                self.adopt(&mut self.workers.pool().adopting(), transport, client, leftover);
            }
            Err(refusal) => {
                let refusal = [websocket::frame(&refusal), close_frame(CloseCode::Policy, "")].concat();
                let _ = tokio::time::timeout(GOODBYE, refuse(&mut stream, &refusal)).await;
            }
        }
    }

    /// Opens a session for the first packet of a connection. The error holds the bytes to send to a refused client, if
    /// any.
    async fn open(&self, packet: &[u8], how: Arrival) -> Result<MqttClient, Bytes> {
        /// The first byte of a TLS connection.
        const TLS: u8 = 0x16;
        let peer = how.connection.peer;
        if packet.first() == Some(&TLS) {
            let cause = "the client uses TLS; it must connect to the port of listen.mqtts";
            telemetry::refused("tls_unexpected", "MQTT connection refused", &format_args!("{peer}: {cause}"));
            return Err(Bytes::new());
        }
        let dialect = Dialect::of_connect(packet);
        let Refused { reason, cause } = match Packet::read_dialect(dialect, packet) {
            Ok(Packet::Connect(connect)) => match self.accept(*connect, dialect, how).await {
                Ok(client) => return Ok(client),
                Err(refused) => refused,
            },
            Ok(_) => DecodeError::protocol("the first packet is not a CONNECT").into(),
            Err(error) => error.into(),
        };
        let code = metrics::refused(reason);
        telemetry::refused(code, "MQTT connection refused", &format_args!("{peer}: {cause}"));
        // Clients that do not speak MQTT would not understand a response.
        let is_understood = !matches!(reason, Reason::MalformedPacket | Reason::ProtocolError);
        Err(if is_understood { write::refused(dialect.version(), reason) } else { Bytes::new() })
    }

    /// Identifies a client and attaches it to its session.
    async fn accept(
        &self,
        mut connect: Connect<'_>,
        dialect: Dialect,
        Arrival { connection, certificate, framed }: Arrival,
    ) -> Result<MqttClient, Refused> {
        if self.devices.core.lifecycle.refuses_sockets() {
            return Err(Reason::ServerUnavailable.into());
        }
        if connect.has_auth_method {
            return Err(Reason::BadAuthenticationMethod.into());
        }
        let principal = Arc::new(self.identify(connect.password, certificate, connection.peer.ip()).await?);
        if connect.client_id.is_empty() && connect.version == Version::V3 && !connect.clean_start {
            // MQTT-3.1.3-8
            return Err(Reason::InvalidClientId.into());
        }
        let will = connect.will.take().filter(|will| !will.message.topic.starts_with(BRIDGE_STATES));
        if let Some(will) = &will {
            self.check_will(&principal, will).map_err(|reason| Refused {
                reason,
                cause: format!("the client may not publish its will on {}", ShownTopic(&will.message.topic)),
            })?;
        }
        let permit = self.devices.core.limiter.admit_socket(&connection, principal.user().map(|user| &**user))?;
        let chosen = connect.client_id.is_empty().then(|| format!("auto-{:032x}", fastrand::u128(..)));
        let connecting = Connecting {
            id: session_id(&principal, chosen.as_deref().unwrap_or(connect.client_id)),
            credential: Arc::clone(&principal) as _,
            is_clean: connect.clean_start,
            // A token without a user can never resume its session, so keeping it would only waste memory.
            expiry: if *principal.identity() == Identity::User(None) { 0 } else { connect.session_expiry },
            will,
            window: connect.receive_maximum,
        };
        let (session, is_present) = self.devices.broker.connect(connecting).await?;
        let limits = &self.devices.limits;
        let keep_alive_max = u16::try_from(limits.keep_alive_max.as_secs()).unwrap_or(u16::MAX);
        let keep_alive = if connect.keep_alive == 0 { keep_alive_max } else { connect.keep_alive.min(keep_alive_max) };
        let expiry = session.expiry();
        let accepted = write::Accepted {
            // Version 3.1 reserves this byte, and its clients may treat any value but 0 as an error.
            session_present: is_present && !dialect.is_3_1(),
            session_expiry: (expiry != connect.session_expiry).then_some(expiry),
            keep_alive: (keep_alive != connect.keep_alive).then_some(keep_alive),
            client_id: chosen.as_deref(),
            receive_maximum: RECEIVE_MAXIMUM,
            packet_max: u32::try_from(limits.packet_bytes).unwrap_or(u32::MAX),
            alias_max: ALIAS_MAX,
        };
        Ok(MqttClient {
            peer: connection.peer,
            version: connect.version,
            dialect,
            is_websocket: framed.is_some(),
            connection: session,
            accepted: write::accepted(connect.version, accepted),
            framed: Mutex::new(framed),
            alias_max: connect.alias_max,
            packet_max: connect.packet_max.map_or(usize::MAX, |max| max as usize),
            own_packet_max: limits.packet_bytes,
            idle_timeout: Duration::from_millis(1_500 * u64::from(keep_alive)),
            messages_per_second: NonZeroU32::new(self.devices.core.settings.load().config.limits.messages_per_second),
            expires_at: gate::expiry(&principal),
            retires_at: self
                .devices
                .core
                .limiter
                .retires_at()
                .filter(|_| self.devices.core.settings.load().sockets_have_max_age()),
            principal,
            _permit: permit,
        })
    }

    /// A client may only have a will that it could also publish itself.
    fn check_will(&self, principal: &Principal, will: &Will) -> Result<(), Reason> {
        let settings = self.devices.settings();
        let name = TopicRules(&settings)
            .name_for_permissions(&will.message.topic)
            .filter(|_| !has_too_many_levels(&will.message.topic));
        let name = name.ok_or(Reason::InvalidTopic)?;
        match TopicRules(&settings).may_send(principal, &name) {
            Ok(TopicKind::Messages) if !is_to_user(&name) => Ok(()),
            Ok(_) => Err(Reason::InvalidTopic),
            Err(reason) => Err(reason),
        }
    }

    /// The password is an API key or a token, whatever the user name is. Without one, the certificate names the device.
    async fn identify(
        &self,
        password: Option<&[u8]>,
        certificate: Option<String>,
        address: IpAddr,
    ) -> Result<Principal, Refused> {
        let settings = self.devices.core.settings.load();
        let password = password.map(std::str::from_utf8).transpose().map_err(|_| Reason::BadCredentials)?;
        crate::login::identify_device(&settings, password, certificate, address)
            .await?
            .ok_or_else(|| Reason::NotAuthorized.into())
    }

    /// Gives a connection to a worker.
    pub(crate) fn adopt(
        &self,
        adopting: &mut Adopting<'_>,
        transport: io::Result<Transport>,
        client: MqttClient,
        leftover: Bytes,
    ) {
        let client = Arc::new(client);
        let adopted = transport.map_err(|error| error.to_string()).and_then(|transport| {
            adopting.adopt(PROTOCOL, transport, Arc::clone(&client) as _, leftover).map_err(|error| error.to_string())
        });
        if let Err(error) = adopted {
            telemetry::refused("not_adopted", "socket refused", &error);
            client.connection.close();
        }
    }
}

impl From<DecodeError> for Refused {
    fn from(error: DecodeError) -> Self {
        Self { reason: error.reason(), cause: error.to_string() }
    }
}

/// Reads until the first packet is complete. Returns its length, or `None` at the end of the connection.
async fn read_packet(stream: &mut (impl AsyncRead + Unpin), bytes: &mut Vec<u8>) -> io::Result<Option<usize>> {
    loop {
        match PacketLength::read(bytes, CONNECT_BYTES_MAX) {
            Ok(PacketLength::Known(len)) if len <= bytes.len() => return Ok(Some(len)),
            Ok(_) => {}
            // The caller reports the error when it decodes the packet.
            Err(_) => return Ok(Some(bytes.len())),
        }
        if stream.read_buf(bytes).await? == 0 {
            return Ok(None);
        }
    }
}

/// The length of the first packet. `None` if there is none: the client has closed the connection, as health checks of
/// load balancers do, or was too slow.
fn first_packet(read: Result<io::Result<Option<usize>>, Elapsed>) -> Option<usize> {
    match read {
        Ok(read) => read.ok().flatten(),
        Err(_) => {
            telemetry::refused("mqtt_timeout", "MQTT connection refused", &"no CONNECT in limits.header_timeout");
            None
        }
    }
}

/// Tells a client why it is refused, and waits for it to close.
async fn refuse(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), refusal: &[u8]) -> io::Result<()> {
    stream.write_all(refusal).await?;
    stream.shutdown().await?;
    while stream.read(&mut [0; 512]).await? > 0 {}
    Ok(())
}
