//! MQTT packets in WebSocket messages.

use std::io;

use bytes::{BufMut as _, Bytes, BytesMut};
use tickwire_channels::websocket::{Decoder, Header, Incoming, Limits, Opcode, ProtocolError, pong_frame};
use tickwire_mqtt::PacketLength;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// A WebSocket connection while its first packet is read.
#[derive(Default)]
pub(super) struct FramedStart {
    /// The decoder may stop in the middle of a message, so the worker continues with it.
    pub(super) decoder: Decoder,
    /// The content of the messages so far.
    pub(super) packets: Vec<u8>,
}

impl FramedStart {
    /// Reads until the first packet is complete or longer than `max`. Returns its length, or `None` if the client does
    /// something else. `unread` keeps the data that was not decoded.
    pub(super) async fn read(
        &mut self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        unread: &mut Vec<u8>,
        max: usize,
    ) -> io::Result<Option<usize>> {
        loop {
            let mut rest = &unread[..];
            let incoming = decode(&mut self.decoder, &mut rest);
            unread.drain(..unread.len() - rest.len());
            match incoming {
                Ok(None) if stream.read_buf(unread).await? == 0 => return Ok(None),
                Ok(None | Some(Incoming::Pong(_))) => {}
                Ok(Some(Incoming::Binary(content))) => self.packets.extend_from_slice(&content),
                Ok(Some(Incoming::Ping(payload))) => stream.write_all(&pong_frame(&payload)).await?,
                Ok(Some(Incoming::Text(_) | Incoming::Close(_))) | Err(_) => return Ok(None),
            }
            match PacketLength::read(&self.packets, max) {
                Ok(PacketLength::Known(len)) if len <= self.packets.len() => return Ok(Some(len)),
                Ok(_) => {}
                // The caller reports the error when it decodes the packet.
                Err(_) => return Ok(Some(self.packets.len())),
            }
        }
    }
}

/// The next message, or the part of it that has arrived. `None` if `input` is used up.
///
/// A message may contain any number of packets and parts of packets (MQTT-6.0.0-2). So messages are never collected,
/// and only packets have a limit.
pub(super) fn decode(decoder: &mut Decoder, input: &mut &[u8]) -> Result<Option<Incoming>, ProtocolError> {
    const UNLIMITED: Limits = Limits { frame_max: usize::MAX / 2, message_max: usize::MAX / 2 };
    Ok(decoder.decode(input, &UNLIMITED)?.or_else(|| decoder.take_partial()))
}

/// Puts a packet into a binary message.
pub(super) fn frame(packet: &[u8]) -> Bytes {
    let header = Header::new(Opcode::Binary, packet.len());
    let mut frame = BytesMut::with_capacity(header.as_ref().len() + packet.len());
    frame.put_slice(header.as_ref());
    frame.put_slice(packet);
    frame.freeze()
}

/// The packet in a message that [`frame`] has made.
pub(super) fn content(frame: &[u8]) -> &[u8] {
    let header = match frame.get(1) {
        Some(126) => 4,
        Some(127) => 10,
        _ => 2,
    };
    frame.get(header..).unwrap_or_default()
}
