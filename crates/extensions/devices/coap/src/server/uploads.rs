//! Reassembles a payload from its blocks (RFC 7959, section 2.5).
//!
//! Without a Request-Tag, a block does not say which payload it belongs to, and one endpoint may upload two at once. So
//! a block is accepted only if it agrees with the bytes already received. This guarantees that a sender which was never
//! refused has sent every byte of its payload itself.

use bytes::Bytes;
use tickwire_faults::mutated;

use super::{
    recent::Recent,
    request::Request,
    respond::{Reply, Sender},
    transfers::Transfers,
};
use crate::{
    CoapMutation, Refusal, RefusalKind,
    packet::{Block, Kind},
};

/// A client repeats a block for so many times the first wait for an acknowledgement (`MAX_TRANSMIT_SPAN` of RFC 7252).
const REPEAT_SPAN_TIMEOUTS: u64 = 23;

/// A block from a new address continues an upload if its message id is at most so far ahead, or if its Request-Tag has
/// so many bytes.
const ID_DISTANCE_MAX: u16 = 16;
const UNIQUE_TAG_BYTES: usize = 4;

/// How many uploads can continue from a new address at least.
const MOVABLE_REMEMBERED: usize = 57_000;

/// The uploads that wait for further blocks.
#[derive(Debug)]
pub(super) struct Uploads {
    /// By the digest of the target and the endpoint.
    unfinished: Transfers<Upload>,
    /// For each target, the key of its newest upload in `unfinished`.
    newest: Recent<u64>,
}

/// One block of an upload.
#[derive(Debug, Clone, Copy)]
pub(super) struct UploadBlock<'a> {
    /// A digest of the resource, the Request-Tag, and the login or else the endpoint.
    pub(super) target: u64,
    pub(super) block: Block,
    pub(super) request: &'a Request<'a>,
    pub(super) reply: &'a Reply,
}

/// A whole payload.
#[derive(Debug, Default)]
pub(super) struct Payload {
    pub(super) body: Bytes,
    pub(super) format: Option<u32>,
}

#[derive(Debug, Default)]
struct Upload {
    body: Vec<u8>,
    format: Option<u32>,
    /// How many senders have begun with these bytes, and have not ended.
    senders: u32,
    /// Whether there has been more than one.
    was_shared: bool,
    /// Another payload cannot replace it before this time.
    held_until: u64,
    last_id: u16,
    /// Another endpoint had an upload to the same target when it began.
    has_rival: bool,
}

fn incomplete() -> Refusal {
    RefusalKind::Incomplete.because("earlier blocks are missing; begin with block 0, and see coap.transfer_bytes")
}

impl UploadBlock<'_> {
    fn message_id(&self) -> u16 {
        self.reply.header.map_or(0, |header| header.message_id)
    }

    /// Whether it continues an upload that has begun at another address.
    fn continues(&self, upload: &Upload) -> bool {
        let has_next_id = (1..=ID_DISTANCE_MAX).contains(&self.message_id().wrapping_sub(upload.last_id));
        !upload.has_rival && has_next_id || self.request.tag.is_some_and(|tag| tag.len() >= UNIQUE_TAG_BYTES)
    }
}

impl Uploads {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { unfinished: Transfers::new(bytes_max), newest: Recent::new(MOVABLE_REMEMBERED) }
    }

    pub(super) fn bytes(&self) -> usize {
        self.unfinished.bytes()
    }

    pub(super) fn expire(&mut self, now: u64) {
        self.unfinished.expire(now);
        self.newest.sweep(now);
    }

    /// Adds a block. Returns the whole payload after the last one.
    pub(super) fn add(&mut self, new: UploadBlock<'_>, sender: &Sender) -> Result<Option<Payload>, Refusal> {
        let UploadBlock { target, block, request, reply } = new;
        let len = request.payload.len();
        let is_full = len == block.size() || block.exponent == 7 && len.is_multiple_of(block.size());
        if block.has_more && !is_full {
            return Err(RefusalKind::BadRequest.because("only the last block may differ from the block size"));
        }
        if block.number == 0 && !block.has_more {
            return Ok(Some(request.whole_payload()));
        }
        let endpoint = (!mutated(CoapMutation::UploadsShared)).then_some(reply.peer);
        let digest = sender.addresses.digest((target, endpoint));
        let mut upload = self.take(digest, new, sender.now).ok_or_else(incomplete)?;
        let added = upload.add(new, sender);
        // A sender of blocks that are not confirmable may continue without reading the refusal.
        let is_spoiled = added.is_err() && reply.header.is_some_and(|header| header.kind == Kind::NonConfirmable);
        if upload.senders > 0 && !is_spoiled {
            let bytes = upload.body.capacity();
            self.unfinished.insert(digest, upload, bytes, sender.now);
        }
        added
    }

    /// The upload that a block belongs to or begins.
    fn take(&mut self, digest: u64, new: UploadBlock<'_>, now: u64) -> Option<Upload> {
        // A client uses a Request-Tag again only after the end of its upload (RFC 9175, section 3.4).
        let is_held = |upload: &Upload| {
            new.request.tag.is_none() && now < upload.held_until && !mutated(CoapMutation::UploadReplaced)
        };
        if let Some(own) = self.unfinished.take(digest).filter(|upload| new.block.number > 0 || is_held(upload)) {
            return Some(own);
        }
        let other = self.newest.get(new.target, now).and_then(|other| Some((*other, self.unfinished.get(*other)?)));
        let upload = match other {
            _ if new.block.number == 0 => {
                Upload { format: new.request.format, has_rival: other.is_some(), ..Upload::default() }
            }
            Some((other, upload)) if new.continues(upload) => self.unfinished.take(other)?,
            _ => return None,
        };
        self.newest.insert(new.target, digest, now);
        Some(upload)
    }
}

impl Upload {
    fn add(&mut self, new: UploadBlock<'_>, sender: &Sender) -> Result<Option<Payload>, Refusal> {
        let UploadBlock { block, request, .. } = new;
        let (before, known) = self.body.split_at_checked(block.offset()).ok_or_else(incomplete)?;
        let (repeated, further) = request.payload.split_at(known.len().min(request.payload.len()));
        let agrees = known.starts_with(repeated);
        if !agrees && block.number > 0 && !self.was_shared {
            // A refused sender keeps sending, so its next block could be mistaken for one of this payload.
            self.senders = 0;
            return Err(incomplete());
        }
        if !block.has_more {
            self.senders -= 1;
            let body = [before, request.payload].concat().into();
            return Ok(Some(Payload { body, format: request.format.or(self.format) }));
        }
        if !agrees {
            let detail = "the endpoint has another upload to this resource; try again, or set Request-Tag";
            return Err(RefusalKind::TooManyRequests.because(detail));
        }
        self.body.extend_from_slice(further);
        self.senders = self.senders.saturating_add((block.number == 0).into());
        self.was_shared |= self.senders > 1;
        self.last_id = new.message_id();
        // Only progress extends the time. Otherwise, retries of another payload with the same beginning would block the
        // target for ever.
        if !further.is_empty() {
            self.held_until = sender.now + REPEAT_SPAN_TIMEOUTS * sender.ack_timeout;
        }
        Ok(None)
    }
}
