//! Decodes the messages of clients, and passes them to their sessions.

use super::phoenix::Turn;
use crate::{
    close::CloseReason,
    message::Message,
    serializer::DecodeError,
    websocket::{Incoming, pong_frame},
};

/// With compression, a kilobyte of messages can expand to a megabyte that must be decompressed and parsed. Each block of this many bytes counts
/// as one message, so that the message rate also limits this work.
const INFLATED_PER_MESSAGE: usize = 16 * 1024;

impl Turn<'_> {
    /// Handles data from a client. Data is ignored once the socket is being closed.
    pub(super) fn handle_bytes(&mut self, key: usize, mut bytes: &[u8]) {
        while self.worker.is_open(key) {
            let Some(socket) = self.phoenix.socket(key) else { return };
            let limits = socket.info.limits.websocket;
            match socket.decoder.decode(&mut bytes, &limits) {
                Ok(None) => return,
                Ok(Some(incoming)) => self.handle_incoming(key, incoming),
                Err(error) => {
                    tracing::debug!(peer = %socket.info.peer, %error, "a client violated the WebSocket protocol");
                    self.worker.close(key, error.reason());
                }
            }
        }
    }

    fn handle_incoming(&mut self, key: usize, incoming: Incoming) {
        // The server has asked for it, so it does not count towards the client's rate.
        if matches!(&incoming, Incoming::Pong(payload) if self.take_pong(key, payload)) {
            return;
        }
        let Some(socket) = self.phoenix.socket(key) else { return };
        let messages = if socket.info.deflate.is_some() { 1 + incoming.len() / INFLATED_PER_MESSAGE } else { 1 };
        if !self.worker.take_messages(key, messages) {
            return;
        }
        match incoming {
            Incoming::Text(text) => {
                let decoded = socket.info.format.decode_text(&text);
                self.handle_decoded(key, decoded);
            }
            Incoming::Binary(data) => {
                let decoded = socket.info.format.decode_binary(&data);
                self.handle_decoded(key, decoded);
            }
            Incoming::Ping(payload) => self.worker.push_control(key, pong_frame(&payload)),
            Incoming::Pong(_) => {}
            Incoming::Close(_) => self.worker.close_by_client(key),
        }
    }

    pub(super) fn handle_decoded(&mut self, key: usize, decoded: Result<Message, DecodeError>) {
        match decoded {
            Ok(message) => self.handle_message(key, message),
            Err(error) => {
                let peer = self.socket(key).map(|socket| socket.info.peer);
                tracing::debug!(?peer, %error, "cannot decode a client's message");
                self.worker.close(key, CloseReason::UndecodableMessage);
            }
        }
    }
}
