//! A TCP or TLS connection. It cuts the incoming bytes into frames for the gateway, and writes the gateway's frames.

use std::sync::{Arc, atomic::Ordering};

use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use tickwire_access::admission::Connection;
use tickwire_auth::Principal;
use tickwire_coap::{Peer, RefusalKind, Transport, packet::Packet};
use tickwire_node::protocols::listener::{AcceptedStream, PortProtocol};
use tickwire_runtime::telemetry;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    sync::mpsc,
    time::{Instant, sleep_until},
};

use super::{CoapGateway, Command};

/// How many frames are written together.
const FRAMES_PER_WRITE: usize = 256;

/// The buffer has room for at least this many bytes before each read.
const READ_BYTES: usize = 512;

/// The first bytes of a TLS handshake. Read as a CoAP frame, they would look like a PUT request.
const TLS_HANDSHAKE: [u8; 2] = [22, 3];

impl PortProtocol for CoapGateway {
    fn serve(&self, stream: AcceptedStream, connection: Connection, until: Instant) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let transport = if matches!(stream, AcceptedStream::Tls(_)) { Transport::Tls } else { Transport::Tcp };
            let link = self.0.last_link.fetch_add(1, Ordering::Relaxed);
            let peer = Peer { address: connection.peer, transport, link, local: 0 };
            let identity = stream.certificate().map(|name| Arc::new(Principal::of_certificate(name.into())) as _);
            let mut stream = stream.into_bytes().await;
            #[expect(clippy::disallowed_methods, reason = "the gateway counts and limits the bytes that wait")]
            let (frames, outgoing) = mpsc::unbounded_channel();
            if self.tell(Command::Opened { peer, identity, frames }).await.is_some() {
                self.exchange(&mut stream, peer, outgoing, until).await;
                self.tell(Command::Closed(peer)).await;
            }
            // The client may be gone, or may not read.
            let _ = tokio::time::timeout(self.0.config.settings.ack_timeout, stream.shutdown()).await;
        })
    }

    fn has_proxy_protocol(&self) -> bool {
        self.0.devices.limits.proxy_protocol
    }
}

impl CoapGateway {
    /// `None` if the gateway has ended.
    async fn tell(&self, command: Command) -> Option<()> {
        self.0.commands.send(command).await.ok()
    }

    /// Reads and writes until either side ends the connection. It reads nothing while it cannot write.
    async fn exchange(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        peer: Peer,
        mut outgoing: mpsc::UnboundedReceiver<Bytes>,
        mut until: Instant,
    ) -> Option<()> {
        let mut unread = BytesMut::new();
        let mut frames = Vec::new();
        let mut is_first = true;
        let mut is_reading = true;
        loop {
            unread.reserve(READ_BYTES);
            tokio::select! {
                count = outgoing.recv_many(&mut frames, FRAMES_PER_WRITE) => {
                    let bytes = std::mem::take(&mut frames).concat();
                    let write = async { stream.write_all(&bytes).await.and(stream.flush().await) };
                    tokio::time::timeout_at(until, write).await.ok()?.ok().filter(|()| count > 0)?;
                    self.tell(Command::Written(peer, bytes.len())).await?;
                }
                read = stream.read_buf(&mut unread), if is_reading => {
                    read.ok().filter(|count| *count > 0)?;
                    if is_first && peer.transport == Transport::Tcp && unread.starts_with(&TLS_HANDSHAKE) {
                        let cause = format!("{}: the client uses TLS; it must connect to the port of listen.coaps", peer.address);
                        telemetry::refused("tls_unexpected", "CoAP connection refused", &cause);
                        return None;
                    }
                    let before = unread.len();
                    is_reading = self.pass_frames(peer, &mut unread).await?;
                    if unread.len() < before {
                        is_first = false;
                        until = Instant::now() + self.0.config.settings.silent_after;
                    }
                }
                () = sleep_until(until) => {
                    let cause = if is_first { "no frame in limits.header_timeout" } else { "no frame in coap.silent_after" };
                    telemetry::refused("coap_timeout", "CoAP connection closed", &format_args!("{}: {cause}", peer.address));
                    return None;
                }
            }
        }
    }

    /// Gives the gateway all whole frames. Returns whether more may be read.
    async fn pass_frames(&self, peer: Peer, unread: &mut BytesMut) -> Option<bool> {
        let frame_max = self.0.config.settings.frame_max();
        while let Some(len) = Packet::frame_len(unread) {
            let Some(len) = usize::try_from(len).ok().filter(|len| *len <= frame_max) else {
                let detail =
                    format!("a frame has {len} bytes, but at most {frame_max} are allowed; see mqtt.packet_bytes");
                return self.tell(Command::Abort(peer, RefusalKind::TooLarge.because(detail))).await.map(|()| false);
            };
            if unread.len() < len {
                break;
            }
            self.tell(Command::Frame(peer, unread.split_to(len).freeze())).await?;
            if unread.is_empty() && len > READ_BYTES {
                // An idle connection must not keep the memory of its longest frame.
                *unread = BytesMut::new();
            }
        }
        Some(true)
    }
}
