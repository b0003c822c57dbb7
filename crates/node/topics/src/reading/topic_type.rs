//! The interface of a kind of topic.

use std::{fmt, num::NonZeroU32, sync::Arc, time::Duration};

use bytes::Bytes;
use tickwire_access::settings::{ActiveSettings, Precedence};
use tickwire_market::{Answer, Status, Symbol};
use tickwire_pubsub::{Broadcast, Class, Pattern, Role, Stamp, Topic, json::append_members};

use super::{ReadError, ReadParams, ReadPermit, wire::GrpcMessage};

/// How long a protocol without a time limit of its own waits for a first value.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// All topics of one kind. The methods run on the threads of sockets, so they must not block.
pub trait TopicType: fmt::Debug + Send + Sync {
    /// The names that the topic type serves without a channel rule.
    fn patterns(&self) -> Vec<(Pattern, Precedence)> {
        Vec::new()
    }

    /// Parses a name.
    fn resolve(&self, _name: &str) -> Result<Subject, ReadError> {
        Ok(Subject::Itself)
    }

    /// Reads the parameters of a join. The error is a message for the client.
    fn read_params(&self, json: &[u8]) -> Result<ReadParams, String> {
        ReadParams::read(json)
    }

    /// Reads the first value. Until the lease is dropped, the topic type publishes the later messages on
    /// [`ReadPermit::topic`].
    fn open(&self, request: OpenRequest<'_>) -> Opening;

    /// Removes and returns the messages that were queued while the topic had no reader.
    fn take_queued(&self, _name: &Topic) -> Answer<Vec<Arc<Broadcast>>> {
        Answer::Ready(Vec::new())
    }

    fn updates(&self) -> Updates {
        Updates::Changes
    }

    /// Whether [`open`](Self::open) works at an edge node, from data that the topic type keeps there.
    ///
    /// Otherwise the core cluster opens the topic for the edge node. A conflated message can then overlap the first
    /// value of a reader, so applying a change twice must be harmless.
    fn opens_at_edge_nodes(&self) -> bool {
        false
    }

    /// For [`Updates::Views`]: the event and the payload that replace a view when an edge node loses its link.
    fn to_stale(&self, _view: &[u8]) -> Option<(&'static str, Bytes)> {
        None
    }

    /// An event, or without one the first value, as a typed message of gRPC. After `None`, the client gets the JSON.
    fn to_protobuf(&self, _name: &str, _event: Option<&str>, _json: &Bytes) -> Option<GrpcMessage> {
        None
    }
}

/// What a topic is about. This decides which permission a reader needs.
#[derive(Debug)]
pub enum Subject {
    /// The permission to read the topic itself.
    Itself,
    /// The permission to read the ticker of this symbol. An order book also needs the one for `book:SYMBOL`.
    Symbol(Symbol),
    /// The permission to read all tickers.
    AllSymbols,
    /// The permission to read the tickers of all delayed copies.
    AllCopies,
}

/// How the messages of a topic relate to each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Updates {
    /// Each one replaces the earlier ones.
    Quotes,
    /// Each one is a whole value with its `status`, like the first value. A stale one is sent as the [`Role::Snapshot`]
    /// of a new epoch, because no rate limit delays a snapshot.
    Views,
    /// The reader needs all of them. If it misses one, it can open the topic again and continue from the first value.
    Changes,
    /// The first value does not contain missed ones, so a reader that reconnects must say where it stopped.
    Log,
}

/// The first value that a protocol needs. Most topic types return the join reply for all forms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// The reply to a join or to an HTTP request.
    Reply,
    /// The first event of an event stream or of a gRPC subscription.
    Stream,
    /// The first message of a device that waits for it.
    Observation,
    /// The retained message of a device whose subscription is confirmed already.
    Retained,
    /// The answer to a single read of a device.
    Value,
}

/// Tells a reader that messages may be missing, so that it opens the topic again.
pub type Interrupt = Box<dyn Fn() + Send + Sync>;

/// Keeps a topic published for one reader, until it is dropped.
pub type TopicLease = Box<dyn fmt::Debug + Send + Sync>;

/// A reader that is subscribed to its topic, and needs the first value.
pub struct OpenRequest<'a> {
    pub settings: &'a ActiveSettings,
    pub permit: &'a ReadPermit,
    pub form: Form,
    pub params: ReadParams,
    /// Few topic types need an interrupt, so it is created on demand.
    pub new_interrupt: &'a (dyn Fn() -> Interrupt + Sync),
}

/// The first value of a topic for one reader.
#[derive(Debug, Default)]
pub struct Opened {
    /// For [`Form::Reply`] and [`Form::Stream`], it is a JSON object.
    pub first: Option<Bytes>,
    /// The first value already contains the messages up to this stream position.
    pub position: Option<Stamp>,
    /// `None` means that the value is live.
    pub status: Option<Status>,
    pub lease: Option<TopicLease>,
}

/// Adds the member `delay` to a JSON object about a delayed symbol. At an edge node, the core cluster may have added it
/// already.
pub fn with_delay(json: Bytes, seconds: Option<NonZeroU32>) -> Bytes {
    let Some(seconds) = seconds.filter(|_| json.starts_with(b"{")) else { return json };
    if json.rsplit(|byte| *byte == b',').next().is_some_and(|last| last.starts_with(b"\"delay\":")) {
        return json;
    }
    with_members(json, Some(&format!("\"delay\":{seconds}")))
}

pub(super) fn with_members(object: Bytes, members: Option<&str>) -> Bytes {
    let Some(members) = members else { return object };
    let mut longer = Vec::with_capacity(object.len() + members.len() + 1);
    append_members(&mut longer, &object, |out| out.extend(members.bytes()));
    longer.into()
}

impl Opened {
    pub fn new(first: Bytes, position: Stamp, lease: impl fmt::Debug + Send + Sync + 'static) -> Self {
        Self { first: Some(first), position: Some(position), status: None, lease: Some(Box::new(lease)) }
    }
}

/// The result of [`TopicType::open`].
pub type Opening = Answer<Result<Opened, ReadError>>;

/// Waits for a first value for a limited time.
pub async fn wait_for<T>(topic: &Topic, opening: impl Future<Output = Result<T, ReadError>>) -> Result<T, ReadError> {
    let opened = tokio::time::timeout(OPEN_TIMEOUT, opening).await;
    opened.unwrap_or_else(|_| Err(ReadError::unavailable(topic, "busy", "the topic cannot be read yet")))
}

/// Whether a message is the update of a ticker. Protocols have a fast path for these.
pub fn is_quote(message: &Broadcast) -> bool {
    message.class == Class::Latest(Role::Update) && message.merges.is_none() && &*message.event == "update"
}
