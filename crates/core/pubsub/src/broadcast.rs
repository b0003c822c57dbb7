//! The message that goes to every subscriber of a topic.

use std::{
    borrow::Cow,
    fmt,
    sync::{Arc, OnceLock},
    time::Instant,
};

use bytes::Bytes;

use crate::{Stamp, Topic, TraceContext};

/// A payload. It is encoded once in the whole cluster.
#[derive(Clone, PartialEq, Eq)]
pub enum Payload {
    /// A JSON text in UTF-8.
    Json(Bytes),
    /// Raw bytes.
    Binary(Bytes),
}

impl Payload {
    /// The JSON text `{}`.
    #[must_use]
    pub const fn empty() -> Self {
        Self::Json(Bytes::from_static(b"{}"))
    }

    /// The bytes of either kind of payload.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        match self {
            Self::Json(bytes) | Self::Binary(bytes) => bytes,
        }
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Json(text) => write!(f, "Json({})", String::from_utf8_lossy(text)),
            Self::Binary(bytes) => write!(f, "Binary({} bytes)", bytes.len()),
        }
    }
}

/// The role of a message in a conflated topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Role {
    /// A newer value.
    Update,
    /// The value that a new epoch starts from. It replaces all waiting messages.
    Snapshot,
    /// Whether the value is live.
    Status,
}

/// How a message is treated when a subscriber cannot take it yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Class {
    /// A newer message of the same topic and role may replace it.
    Latest(Role),
    /// It must not be dropped. A subscriber that cannot take it is closed.
    Lossless,
}

/// Identifies a sender that does not receive its own message. Unique on this node while the sender exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct OriginId(pub u64);

/// The encodings that all readers of a broadcast share. Each one has its own slot in the broadcast.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrameSlot {
    /// A WebSocket frame of the Phoenix protocol, version 1.
    PhoenixV1,
    /// A WebSocket frame of the Phoenix protocol, version 2.
    PhoenixV2,
    /// A gRPC message.
    Grpc,
    /// A server-sent event.
    EventStream,
}

impl FrameSlot {
    /// The slot number for [`Broadcast::frame`].
    #[must_use]
    pub const fn index(self) -> usize {
        self as usize
    }
}

/// The number of [`FrameSlot`]s.
pub const FRAME_SLOTS: usize = FrameSlot::EventStream.index() + 1;

/// The number of slots for rarely used encodings, such as compressed frames.
pub const RARE_FRAME_SLOTS: usize = 8;

/// An encoding, built on first use. `None` inside if the message cannot be encoded this way.
type Frame = OnceLock<Option<Bytes>>;

/// The most conflated frames that a message keeps. Searching a longer list would cost more than encoding a frame.
const CONFLATED_FRAMES_MAX: usize = 16;

/// A list that only grows, so that readers need neither a lock nor a reference count.
type ConflatedFrames = OnceLock<Box<ConflatedFrame>>;

struct ConflatedFrame {
    encoding: usize,
    n: u64,
    frame: Option<Bytes>,
    next: ConflatedFrames,
}

/// Writes one message instead of several updates, for topics in which the newest update does not replace the earlier ones.
pub trait MergedUpdates: Send + Sync {
    /// The payload that stands for `n` updates, of which the last one has this `seq`. It also contains all later ones.
    fn payload(&self, seq: u64, n: u64) -> Payload;

    /// The `seq` of the newest update. A payload that is written after this call contains it.
    fn newest(&self) -> u64;
}

/// One message to every subscriber of a topic, shared by all of them.
pub struct Broadcast {
    /// The topic under which it is published.
    pub topic: Topic,
    /// The name of the event.
    pub event: Arc<str>,
    /// The content.
    pub payload: Payload,
    /// How it is treated under load.
    pub class: Class,
    /// The position in the topic's order. Always set for [`Class::Latest`].
    pub stamp: Option<Stamp>,
    /// The number of updates that this message stands for, itself included. More than one if older updates were merged because a peer's lane was
    /// full.
    pub covers: u32,
    /// The one subscriber that does not receive it.
    pub except: Option<OriginId>,
    /// The time when it was accepted, by this node's monotonic clock. For a message from a peer, the time that it spent on the peer is subtracted.
    pub accepted_at: Instant,
    /// Merges it with earlier updates. `None`: it contains all that they did.
    pub merges: Option<Arc<dyn MergedUpdates>>,
    /// What has caused it, if it belongs to a trace.
    pub trace: Option<Box<TraceContext>>,
    frames: [Frame; FRAME_SLOTS],
    /// Allocated on first use, because few broadcasts need one of these encodings.
    rare_frames: OnceLock<Box<[Frame; RARE_FRAME_SLOTS]>>,
    conflated_frames: ConflatedFrames,
}

impl Broadcast {
    /// A message that every subscriber receives, in the order of publication.
    #[must_use]
    pub fn lossless(topic: Topic, event: Arc<str>, payload: Payload, now: Instant) -> Self {
        Self::new(topic, event, payload, Class::Lossless, None, now)
    }

    /// A message that a newer one of the same role may replace.
    #[must_use]
    pub fn latest(topic: Topic, event: Arc<str>, payload: Payload, role: Role, stamp: Stamp, now: Instant) -> Self {
        Self::new(topic, event, payload, Class::Latest(role), Some(stamp), now)
    }

    fn new(topic: Topic, event: Arc<str>, payload: Payload, class: Class, stamp: Option<Stamp>, now: Instant) -> Self {
        let frames = [const { OnceLock::new() }; FRAME_SLOTS];
        let rare_frames = OnceLock::new();
        Self {
            topic,
            event,
            payload,
            class,
            stamp,
            covers: 1,
            except: None,
            accepted_at: now,
            merges: None,
            trace: None,
            frames,
            rare_frames,
            conflated_frames: OnceLock::new(),
        }
    }

    /// Excludes one subscriber.
    #[must_use]
    pub fn except(mut self, origin: OriginId) -> Self {
        self.except = Some(origin);
        self
    }

    /// Sets how it is merged with earlier updates.
    #[must_use]
    pub fn merged_by(mut self, merges: Arc<dyn MergedUpdates>) -> Self {
        self.merges = Some(merges);
        self
    }

    /// The payload that stands for `n` updates. `None` if it is the payload of this message.
    #[must_use]
    pub fn merged_payload(&self, n: u64) -> Option<Payload> {
        let merges = self.merges.as_ref().filter(|_| n > 1)?;
        Some(merges.payload(self.stamp?.seq, n))
    }

    /// The newest update in [`merged_payload`](Self::merged_payload), if that has later ones than this message. Ask before you write the payload. The
    /// subscriber must not get these updates again, because it would see older values after newer ones.
    #[must_use]
    pub fn merged_until(&self, n: u64) -> Option<Stamp> {
        let merges = self.merges.as_ref().filter(|_| n > 1)?;
        let stamp = self.stamp?;
        let seq = merges.newest();
        (seq > stamp.seq).then_some(Stamp { seq, ..stamp })
    }

    /// Makes it a part of a trace.
    #[must_use]
    pub fn traced(mut self, cause: Option<TraceContext>) -> Self {
        self.trace = cause.map(Box::new);
        self
    }

    /// Adds the position in the topic's order.
    #[must_use]
    pub fn stamped(mut self, stamp: Stamp) -> Self {
        self.stamp = Some(stamp);
        self
    }

    /// A copy that also stands for `more` earlier updates.
    #[must_use]
    pub fn covering(&self, more: u32) -> Self {
        let (topic, event, payload) = (self.topic.clone(), Arc::clone(&self.event), self.payload.clone());
        let covers = self.covers.saturating_add(more);
        Self {
            covers,
            except: self.except,
            merges: self.merges.clone(),
            trace: self.trace.clone(),
            ..Self::new(topic, event, payload, self.class, self.stamp, self.accepted_at)
        }
    }

    /// The message in one encoding, built by the first caller that needs it. `None` if the message cannot be encoded this way.
    ///
    /// # Panics
    /// If `slot` is not below [`FRAME_SLOTS`]. Slots are constants.
    pub fn frame(&self, slot: usize, build: impl FnOnce() -> Option<Bytes>) -> Option<&Bytes> {
        self.frames[slot].get_or_init(build).as_ref()
    }

    /// Like [`frame`](Self::frame), for the rarely used encodings, which have their own slots.
    ///
    /// # Panics
    /// If `slot` is not below [`RARE_FRAME_SLOTS`]. Slots are constants.
    pub fn rare_frame(&self, slot: usize, build: impl FnOnce() -> Option<Bytes>) -> Option<&Bytes> {
        let frames = self.rare_frames.get_or_init(Box::default);
        frames[slot].get_or_init(build).as_ref()
    }

    /// The frame of an update that stands for `n` updates, built by the first caller that needs it in this encoding. A
    /// [merged payload](Broadcast::merged_payload) changes with later updates, so its frame is never shared.
    pub fn shared_conflated_frame(
        &self,
        encoding: usize,
        n: u64,
        build: impl Fn() -> Option<Bytes>,
    ) -> Option<Cow<'_, Bytes>> {
        if self.merges.is_none() {
            let mut list = &self.conflated_frames;
            for _ in 0..CONFLATED_FRAMES_MAX {
                let kept = list
                    .get_or_init(|| Box::new(ConflatedFrame { encoding, n, frame: build(), next: OnceLock::new() }));
                if kept.encoding == encoding && kept.n == n {
                    return kept.frame.as_ref().map(Cow::Borrowed);
                }
                list = &kept.next;
            }
        }
        build().map(Cow::Owned)
    }
}

impl fmt::Debug for Broadcast {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Broadcast")
            .field("topic", &self.topic)
            .field("event", &self.event)
            .field("payload", &self.payload)
            .field("stamp", &self.stamp)
            .finish_non_exhaustive()
    }
}
