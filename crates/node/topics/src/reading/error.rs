//! The reasons for which a topic is not read. Each protocol turns them into its own refusals.

use std::fmt::Display;

use serde_json::json;
use tickwire_access::{authorizer::GuardRefusal, permissions::FORBIDDEN};
use tickwire_auth::AuthError;
use tickwire_channels::Refusal;
use tickwire_pubsub::{Payload, Topic};

use super::{ALLOW_DELAYED, ReadPermit};

/// The maximum number of topics of one stream.
pub(crate) const TOPICS_MAX: usize = 1_000;

/// How far the topics of a request are counted for the error message about too many topics.
pub const TOPICS_COUNTED: usize = 100_000;

/// A read is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    #[error("no topic in the request; expected for example topics=ticker:EURUSD,ticker:GBPUSD")]
    NoTopic,
    #[error("{}{seen} topics in the request, at most {TOPICS_MAX} are allowed; open several streams", if *seen >= TOPICS_COUNTED { "at least " } else { "" })]
    TooMany { seen: usize },
    #[error("{topic:?} matches no [[channel]] of this server; the topics of quotes are ticker:SYMBOL")]
    Unmatched { topic: String },
    #[error("{topic:?} is a document, which only client libraries of Yjs can follow")]
    Document { topic: String },
    #[error("{topic:?} is not served by an edge node; connect to the core cluster")]
    NotAtEdge { topic: String },
    #[error("{topic:?}: {cause}")]
    WrongName { topic: String, code: &'static str, cause: String },
    #[error("{topic:?}: this server does not accept the symbol; see market.symbols")]
    SymbolNotAccepted { topic: String },
    /// The same read can succeed later.
    #[error("{topic:?}: {cause}")]
    Unavailable { topic: Topic, code: &'static str, cause: String },
    #[error("the node has as many streams as limits.connections allows; try again later or at another node")]
    TooManyStreams,
    #[error("the node has too many states; try again at another node")]
    TooManyStates,
    /// With the topic of the delayed copy, if the reader may read that.
    #[error("{topic:?}: {cause}{}", copy_hint(.copy.as_deref()))]
    Denied { topic: String, cause: AuthError, copy: Option<Topic> },
    /// A guard script has refused the reader. The refusal is already counted and logged.
    #[error("{topic:?}: {cause}")]
    Guard { topic: Topic, cause: GuardRefusal },
}

impl ReadError {
    pub const UNKNOWN_SYMBOL: &str = "unknown_symbol";

    pub fn unmatched(name: &str) -> Self {
        Self::Unmatched { topic: shown(name) }
    }

    pub fn forbidden(name: &str) -> Self {
        Self::denied(name, FORBIDDEN)
    }

    pub fn denied(name: &str, cause: AuthError) -> Self {
        Self::Denied { topic: shown(name), cause, copy: None }
    }

    /// Tells a reader that lacks a permission which copy it can read instead.
    pub fn naming(self, copy: Option<&ReadPermit>) -> Self {
        match self {
            Self::Denied { topic, cause, .. } => Self::Denied { topic, cause, copy: copy.map(|it| it.name().clone()) },
            other => other,
        }
    }

    /// The name has the prefix of a topic type, but the rest is wrong.
    pub fn invalid_name(name: &str, code: &'static str, cause: impl Display) -> Self {
        Self::WrongName { topic: shown(name), code, cause: cause.to_string() }
    }

    pub fn unknown_symbol(name: &str, cause: impl Display) -> Self {
        Self::invalid_name(name, Self::UNKNOWN_SYMBOL, cause)
    }

    pub fn unavailable(topic: &Topic, code: &'static str, cause: impl Display) -> Self {
        Self::Unavailable { topic: topic.clone(), code, cause: cause.to_string() }
    }

    /// The stable code of `docs/codes.md`.
    pub fn code(&self) -> &'static str {
        match self {
            Self::NoTopic => "no_topic",
            Self::TooMany { .. } => "too_many_topics",
            Self::Unmatched { .. } | Self::Document { .. } => "unmatched_topic",
            Self::NotAtEdge { .. } => "not_at_edge",
            Self::SymbolNotAccepted { .. } => Self::UNKNOWN_SYMBOL,
            Self::WrongName { code, .. } | Self::Unavailable { code, .. } => code,
            Self::TooManyStreams => "too_many_streams",
            Self::TooManyStates => "too_many_states",
            Self::Denied { cause, .. } => cause.code(),
            Self::Guard { cause, .. } => cause.code(),
        }
    }

    /// The topic, if the cause is that no client can follow a topic of this name.
    pub fn wrong_name(&self) -> Option<&str> {
        match self {
            Self::Unmatched { topic }
            | Self::Document { topic }
            | Self::WrongName { topic, .. }
            | Self::SymbolNotAccepted { topic } => Some(topic),
            _ => None,
        }
    }
}

/// The end of the message of a refusal.
pub(super) fn copy_hint(copy: Option<&str>) -> String {
    let hint = |copy| format!("; read the delayed copy {copy:?} instead, or set the option {ALLOW_DELAYED}");
    copy.map(hint).unwrap_or_default()
}

/// The beginning of a name, which can have any length.
pub(super) fn shown(name: &str) -> String {
    name.chars().take(100).collect()
}

/// The error reply to the join of a Phoenix client.
pub fn refuse(reason: &str, message: &str) -> Refusal {
    Refusal(Payload::Json(json!({"reason": reason, "message": message}).to_string().into()))
}
