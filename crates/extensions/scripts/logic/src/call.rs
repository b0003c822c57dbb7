//! The hooks, and their arguments.

use std::{net::IpAddr, sync::Arc};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tickwire_pubsub::Payload;
use tickwire_quotes::Symbol;

use crate::{Manifest, QuoteValue, json};

/// Larger payloads get more time for their conversion.
const SMALL_PAYLOAD_BYTES_MAX: usize = 4 << 10;

/// A function that a script can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "`Call` describes them")]
pub enum Hook {
    Rights,
    Join,
    Message,
    Leave,
    Quote,
    Derive,
    Device,
    Timer,
}

impl Hook {
    /// All hooks, in the order of their numbers.
    pub const ALL: [Self; 8] =
        [Self::Rights, Self::Join, Self::Message, Self::Leave, Self::Quote, Self::Derive, Self::Device, Self::Timer];

    /// The name in scripts and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["rights", "join", "message", "leave", "quote", "derive", "device", "timer"][self as usize]
    }

    /// The hook with this name.
    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|hook| hook.name() == name)
    }

    /// Whether a client waits for its answer.
    #[must_use]
    pub fn is_guard(self) -> bool {
        matches!(self, Self::Rights | Self::Join | Self::Message)
    }
}

/// The client that a call is about.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Client {
    /// The user of its token, or the name of its key or certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<Arc<str>>,
    /// Its credential.
    pub kind: ClientKind,
    /// Behind a trusted proxy, this is the address that the proxy names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    /// The claims of its token. Only `rights` gets them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claims: Option<Box<RawValue>>,
}

/// The credential of a client.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[expect(missing_docs, reason = "the names say it")]
pub enum ClientKind {
    #[default]
    Token,
    Key,
    Certificate,
    Anonymous,
}

impl ClientKind {
    pub(crate) fn name(self) -> &'static str {
        ["token", "key", "certificate", "anonymous"][self as usize]
    }
}

impl Client {
    /// The [subject](Call::subject) of this client's calls. Anonymous clients from one address count as one, because
    /// anybody can open many sockets.
    #[must_use]
    pub fn subject(&self) -> Arc<str> {
        self.user
            .clone()
            .unwrap_or_else(|| self.address.map_or("anonymous".into(), |address| address.to_string().into()))
    }
}

/// A hook with its arguments.
#[derive(Debug, Clone)]
#[expect(missing_docs, reason = "docs/hooks.md describes the arguments")]
pub enum Call {
    /// A token or an API key without scopes was accepted.
    Rights { client: Client },
    /// A client wants to join a room or a state.
    Join { client: Client, topic: Arc<str>, params: Payload },
    /// A client sends an event in a room, or changes a state.
    Message { client: Client, topic: Arc<str>, event: Arc<str>, payload: Payload },
    /// A client has left.
    Leave { client: Client, topic: Arc<str> },
    /// A symbol has changed.
    Quote { quote: Box<QuoteValue>, before: Option<Box<QuoteValue>> },
    /// An input of a computed symbol has changed.
    Derive { symbol: Symbol, inputs: Vec<QuoteValue> },
    /// A message was published on `device:DEVICE/PATH`.
    Device { device: Arc<str>, path: Arc<str>, payload: Payload },
    /// The interval of the script has passed.
    Timer,
}

/// One argument, as the engines take it.
pub(crate) enum Argument<'a> {
    Client(&'a Client),
    Text(&'a str),
    Payload(&'a Payload),
    /// The change of a state, in which `null` has a meaning.
    Change(&'a Payload),
    Quote(Option<&'a QuoteValue>),
    Time(i64),
}

impl Call {
    /// The hook that is called.
    #[must_use]
    pub fn hook(&self) -> Hook {
        match self {
            Self::Rights { .. } => Hook::Rights,
            Self::Join { .. } => Hook::Join,
            Self::Message { .. } => Hook::Message,
            Self::Leave { .. } => Hook::Leave,
            Self::Quote { .. } => Hook::Quote,
            Self::Derive { .. } => Hook::Derive,
            Self::Device { .. } => Hook::Device,
            Self::Timer => Hook::Timer,
        }
    }

    /// The *subject* of a call is the user, symbol or device that it is about. It decides whether a canary handles the
    /// call, and failures are counted by subject. The timer's subject is empty.
    #[must_use]
    pub fn subject(&self) -> Arc<str> {
        match self {
            Self::Rights { client }
            | Self::Join { client, .. }
            | Self::Message { client, .. }
            | Self::Leave { client, .. } => client.subject(),
            Self::Quote { quote, .. } => quote.symbol.as_str().into(),
            Self::Derive { symbol, .. } => symbol.as_str().into(),
            Self::Device { device, .. } => Arc::clone(device),
            Self::Timer => Arc::default(),
        }
    }

    /// The topic, if the call has one.
    #[must_use]
    pub fn topic(&self) -> Option<&Arc<str>> {
        match self {
            Self::Join { topic, .. } | Self::Message { topic, .. } | Self::Leave { topic, .. } => Some(topic),
            _ => None,
        }
    }

    /// The size of the client's data.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Join { params: payload, .. } | Self::Message { payload, .. } | Self::Device { payload, .. } => {
                payload.bytes().len()
            }
            Self::Rights { client } => client.claims.as_ref().map_or(0, |claims| claims.get().len()),
            _ => 0,
        }
    }

    /// Whether the client's data is unusually large. If such a call exceeds a limit, the data counts as the cause.
    pub(crate) fn is_large(&self) -> bool {
        self.bytes() > SMALL_PAYLOAD_BYTES_MAX
    }

    /// Whether the script can replace the payload with bytes.
    pub(crate) fn is_binary_message(&self) -> bool {
        matches!(self, Self::Message { payload: Payload::Binary(_), .. })
    }

    pub(crate) fn arguments(&self, now_us: i64) -> Vec<Argument<'_>> {
        use Argument::{Change, Client, Payload, Quote, Text, Time};
        match self {
            Self::Rights { client } => vec![Client(client)],
            Self::Join { client, topic, params } => vec![Client(client), Text(topic), Payload(params)],
            Self::Message { client, topic, event, payload } => {
                let payload = if &**event == "change" { Change(payload) } else { Payload(payload) };
                vec![Client(client), Text(topic), Text(event), payload]
            }
            Self::Leave { client, topic } => vec![Client(client), Text(topic)],
            Self::Quote { quote, before } => vec![Quote(Some(quote)), Quote(before.as_deref())],
            Self::Derive { inputs, .. } => inputs.iter().map(Some).map(Quote).collect(),
            Self::Device { device, path, payload } => vec![Text(device), Text(path), Payload(payload)],
            Self::Timer => vec![Time(now_us)],
        }
    }

    /// `{"HOOK": [ARGUMENT, …], "now": MICROSECONDS}`. The arguments of `derive` begin with the computed symbol.
    pub(crate) fn to_json(&self, now_us: i64) -> Bytes {
        let mut arguments = self.arguments(now_us);
        if let Self::Derive { symbol, .. } = self {
            arguments.insert(0, Argument::Text(symbol.as_str()));
        }
        let mut out = format!("{{\"{}\":", self.hook().name()).into_bytes();
        json::write_list(&mut out, arguments, |out, argument| match argument {
            Argument::Client(client) => json::write(out, client),
            Argument::Text(text) => json::write(out, text),
            Argument::Payload(payload) | Argument::Change(payload) => json::write_payload(out, payload),
            Argument::Quote(quote) => json::write(out, &quote.map(QuoteValue::to_json)),
            Argument::Time(time) => json::write(out, &time),
        });
        out.extend_from_slice(format!(",\"now\":{now_us}}}").as_bytes());
        out.into()
    }

    /// Reads the arguments that [`to_json`](Self::to_json) writes. Those that are often empty can be left out.
    pub(crate) fn read(hook: Hook, arguments: &[&RawValue]) -> Result<Self, String> {
        let expected = match hook {
            Hook::Rights => "[client]",
            Hook::Join => "[client, topic, params]",
            Hook::Message => "[client, topic, event, payload]",
            Hook::Leave => "[client, topic]",
            Hook::Quote => "[quote, before]",
            Hook::Derive => "[symbol, quote, …]",
            Hook::Device => "[device, path, payload]",
            Hook::Timer => "[now]",
        };
        Self::read_arguments(hook, arguments).map_err(|cause| format!("{cause}; {} takes {expected}", hook.name()))
    }

    /// Converts the payload of a test call to bytes, if a node would give this script bytes.
    pub(crate) fn with_bytes_for(mut self, manifest: &Manifest) -> Self {
        let is_of_device = self.hook() == Hook::Device;
        let (Self::Device { payload, .. } | Self::Message { payload, .. }) = &mut self else { return self };
        let bytes = match json::from_base64(payload) {
            Some(bytes) if manifest.takes_bytes() || std::str::from_utf8(&bytes).is_err() => bytes,
            None if manifest.takes_bytes() && is_of_device => json::bytes_of(payload),
            _ => return self,
        };
        *payload = Payload::Binary(bytes);
        self
    }

    fn read_arguments(hook: Hook, arguments: &[&RawValue]) -> Result<Self, String> {
        let raw = |index: usize| arguments.get(index).map(|raw| raw.get()).ok_or("an argument is missing");
        let invalid = |index: usize| move |error| format!("argument {}: {error}", index + 1);
        let text = |index| serde_json::from_str::<Arc<str>>(raw(index)?).map_err(invalid(index));
        let client = || serde_json::from_str::<Client>(raw(0)?).map_err(invalid(0));
        let quote = |index| QuoteValue::read(raw(index)?.as_bytes());
        let payload = |index: usize| arguments.get(index).map_or(Payload::empty(), |raw| json::payload_of(raw));
        Ok(match hook {
            Hook::Rights => Self::Rights { client: client()? },
            Hook::Join => Self::Join { client: client()?, topic: text(1)?, params: payload(2) },
            Hook::Message => Self::Message { client: client()?, topic: text(1)?, event: text(2)?, payload: payload(3) },
            Hook::Leave => Self::Leave { client: client()?, topic: text(1)? },
            Hook::Quote => {
                let before = raw(1).ok().filter(|before| *before != "null").map(|_| quote(1)).transpose()?;
                Self::Quote { quote: Box::new(quote(0)?), before: before.map(Box::new) }
            }
            Hook::Derive => Self::Derive {
                symbol: Symbol::new(&text(0)?).map_err(|error| error.to_string())?,
                inputs: (1..arguments.len()).map(quote).collect::<Result<_, _>>()?,
            },
            Hook::Device => Self::Device { device: text(0)?, path: text(1)?, payload: payload(2) },
            Hook::Timer => Self::Timer,
        })
    }
}
