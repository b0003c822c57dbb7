//! The payloads of a `ticker` channel.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

/// The position of an update in the sequence of its symbol.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Mark {
    /// An opaque identifier. Only compare it for equality.
    pub epoch: String,
    /// Increases by one with each update of the epoch. 0 is a value from an earlier epoch.
    pub seq: u64,
}

/// A quote. Prices and sizes are decimals with the digits of the publisher. Unknown values are absent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Quote {
    /// The best price that a buyer offers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bid: Option<String>,
    /// The best price that a seller asks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ask: Option<String>,
    /// The size at the bid price.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bid_size: Option<String>,
    /// The size at the ask price.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ask_size: Option<String>,
    /// The price of the last trade.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<String>,
    /// The size of the last trade.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_size: Option<String>,
    /// The time of the publisher, in microseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ts: Option<i64>,
    /// Whether the bid is above the ask.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub crossed: bool,
    /// The source of the quote, if it is not a real market: `simulated`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
}

/// A newer value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Update {
    /// The value.
    pub quote: Quote,
    /// Its position.
    pub mark: Mark,
    /// The number of published updates that this one represents, including itself.
    pub n: u64,
    /// The JSON text as it arrived.
    pub json: Bytes,
}

/// The reply to a join, or the event `snapshot` that replaces it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The newest value, if there is one.
    pub quote: Option<Quote>,
    /// Its position.
    pub mark: Mark,
    /// Whether `missed` contains all updates since the position that the join sent.
    pub recovered: bool,
    /// The updates after the position that the join sent.
    pub missed: Vec<Update>,
    /// The state of the feed.
    pub status: Option<Feed>,
    /// The JSON text as it arrived.
    pub json: Bytes,
}

/// The fields of an update that do not belong to the quote.
#[derive(Deserialize)]
struct UpdatePosition {
    #[serde(flatten)]
    mark: Mark,
    #[serde(default = "one")]
    n: u64,
}

fn one() -> u64 {
    1
}

impl Update {
    /// Parses the payload of an `update`.
    ///
    /// # Errors
    /// If the payload is not an update.
    pub fn parse(json: &Bytes) -> Result<Self, serde_json::Error> {
        let UpdatePosition { mark, n } = serde_json::from_slice(json)?;
        Ok(Self { quote: serde_json::from_slice(json)?, mark, n, json: json.clone() })
    }
}

impl Snapshot {
    /// Parses the reply to a join or the payload of a `snapshot`.
    ///
    /// # Errors
    /// If the payload is not a snapshot.
    pub fn parse(json: &Bytes) -> Result<Self, serde_json::Error> {
        #[derive(Deserialize)]
        struct Fields<'a> {
            quote: Option<Quote>,
            epoch: String,
            seq: u64,
            #[serde(default)]
            recovered: bool,
            #[serde(borrow, default)]
            missed: Vec<&'a RawValue>,
            #[serde(default)]
            status: Option<Feed>,
        }
        let Fields { quote, epoch, seq, recovered, missed, status } = serde_json::from_slice(json)?;
        let update = |text: &RawValue| Update::parse(&json.slice_ref(text.get().as_bytes()));
        let missed = missed.into_iter().map(update).collect::<Result<_, _>>()?;
        Ok(Self { quote, mark: Mark { epoch, seq }, recovered, missed, status, json: json.clone() })
    }

    /// The time from the acceptance of the quote to this snapshot. `None` if there is no quote.
    #[must_use]
    pub fn age(&self) -> Option<Duration> {
        #[derive(Deserialize)]
        struct Age {
            age_us: u64,
        }
        serde_json::from_slice(&self.json).ok().map(|Age { age_us }| Duration::from_micros(age_us))
    }
}

/// The state of a feed, and when it began.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Feed {
    /// The state.
    pub state: FeedState,
    /// When the state began, in microseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_us: Option<i64>,
}

/// Whether the value of a symbol is current.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FeedState {
    /// The value is current.
    Ok,
    /// The feed sends nothing, or the owner of the symbol does not respond.
    Stale,
    /// Trading is halted.
    Halted,
    /// The market is closed.
    Closed,
    /// A state that this client does not know.
    #[serde(other)]
    Unknown,
}

impl FeedState {
    /// Its name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Stale => "stale",
            Self::Halted => "halted",
            Self::Closed => "closed",
            Self::Unknown => "unknown",
        }
    }
}

/// The state is sent alone, or together with the time when it began.
impl<'de> Deserialize<'de> for Feed {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Form {
            Long { state: FeedState, since_us: Option<i64> },
            Short(FeedState),
        }
        Ok(match Form::deserialize(deserializer)? {
            Form::Long { state, since_us } => Self { state, since_us },
            Form::Short(state) => Self { state, since_us: None },
        })
    }
}

/// A payload that does not match its event.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid payload of {event:?}: {problem}")]
pub struct Malformed {
    /// The event.
    pub event: String,
    /// What is wrong with it.
    pub problem: String,
}
