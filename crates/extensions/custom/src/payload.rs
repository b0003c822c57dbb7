//! The content of messages to and from clients.

use std::fmt;

use serde::Deserialize;
use serde_json::Value;

use super::{Error, error::INVALID_PAYLOAD};

/// The content of a message: JSON, or bytes. Create one from `json!(…)`. Cloning is cheap, and keeps all digits of
/// numbers.
#[derive(Clone, PartialEq, Eq)]
pub struct Payload(pub(super) tickwire_pubsub::Payload);

impl Payload {
    /// Bytes, which phoenix.js receives as an `ArrayBuffer`.
    pub fn binary(bytes: impl Into<Vec<u8>>) -> Self {
        Self(tickwire_pubsub::Payload::Binary(bytes.into().into()))
    }

    /// Reads the JSON as a `T`.
    ///
    /// # Errors
    /// `invalid_payload` if it has another form. A client that gets this error also gets its message.
    pub fn parse<'a, T: Deserialize<'a>>(&'a self) -> Result<T, Error> {
        let tickwire_pubsub::Payload::Json(json) = &self.0 else {
            return Err(Error::new(INVALID_PAYLOAD, "expected JSON, but the payload is binary"));
        };
        serde_json::from_slice(json).map_err(|error| Error::new(INVALID_PAYLOAD, error.to_string()))
    }

    /// The bytes, or the text of the JSON.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        self.0.bytes()
    }

    pub(super) fn json(text: bytes::Bytes) -> Self {
        Self(tickwire_pubsub::Payload::Json(text))
    }
}

impl From<Value> for Payload {
    fn from(value: Value) -> Self {
        Self::json(value.to_string().into())
    }
}

impl From<&Payload> for Payload {
    fn from(payload: &Payload) -> Self {
        payload.clone()
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
