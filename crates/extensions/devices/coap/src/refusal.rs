//! The refusals of requests, with their codes.

use std::borrow::Cow;

use tickwire_broker::ConnectRefusal;

use crate::packet::Code;

/// A refusal. The client gets its code and its detail as the payload.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {detail}", kind.code())]
pub struct Refusal {
    /// The kind, by which the client decides.
    pub kind: RefusalKind,
    /// The cause, for people.
    pub detail: Cow<'static, str>,
}

/// The kinds of refusals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefusalKind {
    /// The bytes are not a message of the protocol.
    Malformed,
    /// The topic, the query or the payload is not valid.
    BadRequest,
    /// The request has a critical option that the server does not know.
    BadOption,
    /// The client is not logged in, or its credential is not valid.
    Unauthorized,
    /// The client must prove its address with the option Echo.
    Unverified,
    /// The credential would travel without encryption.
    Insecure,
    /// The client has no permission to the topic.
    Forbidden,
    /// There is no such resource.
    NotFound,
    /// The user has no connection and no session.
    Offline,
    /// The resource does not have the method.
    Method,
    /// The content does not have the format that the client accepts.
    NotAcceptable,
    /// Earlier blocks are missing.
    Incomplete,
    /// The client has continued at another endpoint.
    Replaced,
    /// The message is too large.
    TooLarge,
    /// The client has reached a limit.
    TooManyRequests,
    /// The node cannot do it now.
    Busy,
    /// A DTLS handshake has failed.
    Handshake,
}

impl RefusalKind {
    /// A refusal of this kind.
    #[must_use]
    pub fn because(self, detail: impl Into<Cow<'static, str>>) -> Refusal {
        Refusal { kind: self, detail: detail.into() }
    }

    /// The stable code of `docs/codes.md`.
    #[must_use]
    pub fn code(self) -> &'static str {
        match self {
            Self::Malformed => "coap_malformed",
            Self::BadRequest => "coap_bad_request",
            Self::BadOption => "coap_bad_option",
            Self::Unauthorized => "coap_unauthorized",
            Self::Unverified => "coap_unverified",
            Self::Insecure => "coap_insecure",
            Self::Forbidden => "coap_forbidden",
            Self::NotFound => "coap_not_found",
            Self::Offline => "coap_offline",
            Self::Method => "coap_method",
            Self::NotAcceptable => "coap_not_acceptable",
            Self::Incomplete => "coap_incomplete",
            Self::Replaced => "coap_replaced",
            Self::TooLarge => "coap_too_large",
            Self::TooManyRequests => "coap_too_many_requests",
            Self::Busy => "coap_busy",
            Self::Handshake => "coap_handshake",
        }
    }

    /// The code of the response.
    #[must_use]
    pub fn status(self) -> Code {
        match self {
            Self::Malformed | Self::BadRequest => Code::new(4, 0),
            Self::Unauthorized | Self::Unverified | Self::Handshake => Code::new(4, 1),
            Self::BadOption => Code::new(4, 2),
            Self::Insecure | Self::Forbidden => Code::new(4, 3),
            Self::NotFound | Self::Offline => Code::new(4, 4),
            Self::Method => Code::new(4, 5),
            Self::NotAcceptable => Code::new(4, 6),
            Self::Incomplete => Code::new(4, 8),
            Self::Replaced => Code::new(4, 9),
            Self::TooLarge => Code::TOO_LARGE,
            Self::TooManyRequests => Code::TOO_MANY_REQUESTS,
            Self::Busy => Code::UNAVAILABLE,
        }
    }
}

impl From<ConnectRefusal> for Refusal {
    fn from(refusal: ConnectRefusal) -> Self {
        match refusal {
            ConnectRefusal::TooManySessions => RefusalKind::Busy.because(format!("{refusal}; see mqtt.sessions")),
            ConnectRefusal::Unavailable => RefusalKind::Busy.because(refusal.to_string()),
        }
    }
}

impl From<tickwire_broker::Refusal> for Refusal {
    fn from(refusal: tickwire_broker::Refusal) -> Self {
        let kind = if refusal == tickwire_broker::Refusal::Guard { RefusalKind::Forbidden } else { RefusalKind::Busy };
        kind.because(refusal.with_settings())
    }
}
