//! A payload with its format, written whole or as one of its blocks.

use bytes::Bytes;
use tickwire_broker::{Message, fingerprint};

use super::format::Format;
use crate::packet::{Block, Outgoing, option};

/// Names one version of a content. It is the same at all nodes.
pub(super) type Etag = [u8; 4];

/// A payload that may need blocks.
#[derive(Debug, Clone, Default)]
pub(super) struct Content {
    pub(super) body: Bytes,
    pub(super) format: Format,
    /// It is computed for a response or a first block. Short notifications have none.
    etag: Option<Etag>,
}

/// How much of a content a message has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Written {
    /// All of it, or its last block.
    End,
    /// A block, and more follow.
    Part,
}

/// The size limits for one outgoing message.
#[derive(Debug, Clone, Copy)]
pub(super) struct SizeLimits {
    /// The block that the client has asked for.
    pub(super) block: Option<Block>,
    /// A larger payload needs blocks.
    pub(super) payload: usize,
    /// The bytes of the whole message.
    pub(super) message: usize,
}

impl Content {
    pub(super) fn new(body: Bytes, format: Format) -> Self {
        Self { format: if body.is_empty() { Format::Unknown } else { format }, body, etag: None }
    }

    pub(super) fn of(message: &Message) -> Self {
        Self::new(message.payload.clone(), Format::of(message))
    }

    pub(super) fn etag(&mut self) -> Etag {
        *self.etag.get_or_insert_with(|| {
            let format = self.format.number().unwrap_or(u32::MAX).to_le_bytes();
            *fingerprint(&[&format, &self.body]).to_le_bytes().first_chunk().expect("a fingerprint has 8 bytes")
        })
    }

    /// Writes the content, or the largest block that fits. `None` if not even the smallest one does.
    pub(super) fn write(&mut self, head: &Outgoing<'_>, limits: SizeLimits, out: &mut Vec<u8>) -> Option<Written> {
        let with_format = |format: Format| {
            let mut message = head.clone();
            if let Some(format) = format.number() {
                message.number(option::CONTENT_FORMAT, format);
            }
            message
        };
        let offset = limits.block.map_or(0, Block::offset);
        if offset == 0 && self.body.len() <= limits.block.map_or(limits.payload, Block::size) {
            let mut message: Outgoing<'_> = with_format(self.format);
            if let Some(etag) = &self.etag {
                message.bytes(option::ETAG, etag);
            }
            message.write(&self.body, out);
            if out.len() > limits.message {
                // Leave the ETag out, if that avoids a transfer in blocks.
                with_format(self.format).write(&self.body, out);
            }
            if out.len() <= limits.message {
                return Some(Written::End);
            }
        }
        let etag = self.etag();
        let largest = limits.block.map_or(Block::EXPONENT_MAX, |block| block.exponent.min(Block::EXPONENT_MAX));
        (0..=largest).rev().find_map(|exponent| {
            let size = 16 << exponent;
            let end = self.body.len().min(offset + size);
            let block = Block { number: u32::try_from(offset / size).ok()?, has_more: end < self.body.len(), exponent };
            let mut message: Outgoing<'_> = with_format(self.format);
            message.bytes(option::ETAG, &etag).number(option::BLOCK2, block.bits());
            if offset == 0 {
                message.number(option::SIZE2, self.body.len().try_into().ok()?);
            }
            message.write(self.body.get(offset..end)?, out);
            (out.len() <= limits.message).then_some(if block.has_more { Written::Part } else { Written::End })
        })
    }
}
