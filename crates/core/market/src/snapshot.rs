//! Snapshots for joining clients, and the latest values for single requests.

use std::{fmt, sync::Arc, time::Duration};

use bytes::Bytes;
use serde::{
    Deserialize, Deserializer,
    de::{Unexpected, Visitor},
};
use tickwire_pubsub::{Epoch, EpochTag, Stamp};
use tickwire_quotes::write_integer;

use crate::{
    Symbol,
    halt::{Halt, add_halt, status_json},
    parse_whole,
};

/// Whether the value of a symbol is live.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum State {
    /// The symbol gets quotes.
    Ok,
    /// There was no quote for [`stale_after`](crate::MarketConfig::stale_after) or none at all, only trades have followed bid and ask in this time, or the owner is unreachable.
    /// A late or failed feed and a refused newer price have the same effect.
    Stale,
}

impl State {
    /// Its name in payloads.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Stale => "stale",
        }
    }
}

/// The state of a symbol and its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Status {
    /// Whether the value is live.
    pub state: State,
    /// When the state began, in microseconds since the Unix epoch. For [`State::Stale`] this is when the last quote was accepted, if there
    /// was one.
    pub since_us: i64,
}

impl Status {
    /// The payload of `status`: `{"state":"stale","since_us":1714555800250000}`.
    #[must_use]
    pub fn to_json(&self) -> Bytes {
        let mut out = Vec::with_capacity(48);
        out.extend_from_slice(b"{\"state\":\"");
        out.extend_from_slice(self.state.as_str().as_bytes());
        out.extend_from_slice(b"\",\"since_us\":");
        write_integer(&mut out, self.since_us.unsigned_abs());
        out.push(b'}');
        out.into()
    }
}

/// The last update that a returning client saw: `{"epoch": "…", "seq": 17}`, both as the server sent them.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "RawSince")]
pub struct Since {
    epoch: Box<str>,
    seq: u64,
}

/// Other keys are ignored, so a client may send the whole update that it saw last.
#[derive(Deserialize)]
#[serde(expecting = "an object with epoch and seq")]
struct RawSince {
    epoch: Box<str>,
    seq: WholeNumber,
}

/// A whole number as the JSON writers of clients write it: `17`, but also `17.0` or `"17"`.
struct WholeNumber(u64);

impl<'de> Deserialize<'de> for WholeNumber {
    fn deserialize<D: Deserializer<'de>>(reader: D) -> Result<Self, D::Error> {
        struct Numbers;

        impl Visitor<'_> for Numbers {
            type Value = WholeNumber;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a whole number")
            }

            fn visit_u64<E: serde::de::Error>(self, number: u64) -> Result<WholeNumber, E> {
                Ok(WholeNumber(number))
            }

            fn visit_f64<E: serde::de::Error>(self, number: f64) -> Result<WholeNumber, E> {
                // The text of a whole float has all its digits. Floats above 2^53 have lost some before.
                let whole = parse_whole(number.to_string().as_bytes()).filter(|whole| *whole <= 1 << 53);
                whole.map(WholeNumber).ok_or_else(|| E::invalid_value(Unexpected::Float(number), &self))
            }

            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<WholeNumber, E> {
                let whole = parse_whole(text.as_bytes()).map(WholeNumber);
                whole.ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))
            }
        }

        reader.deserialize_any(Numbers)
    }
}

/// The `since` of a client did not come from a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("since.epoch has {seen} bytes, expected the epoch of an update, which has at most {}", Since::EPOCH_BYTES_MAX)]
pub struct SinceError {
    /// The length of the epoch in bytes.
    pub seen: usize,
}

impl Since {
    /// The longest epoch that any version of the server sends.
    pub const EPOCH_BYTES_MAX: usize = 64;

    /// Creates a position from the values that a client sent.
    ///
    /// # Errors
    /// If the epoch is too long.
    pub fn new(epoch: &str, seq: u64) -> Result<Self, SinceError> {
        if epoch.len() > Self::EPOCH_BYTES_MAX {
            return Err(SinceError { seen: epoch.len() });
        }
        Ok(Self { epoch: epoch.into(), seq })
    }

    /// The epoch, an opaque text.
    #[must_use]
    pub fn epoch(&self) -> &str {
        &self.epoch
    }

    /// The sequence number in the epoch.
    #[must_use]
    pub fn seq(&self) -> u64 {
        self.seq
    }
}

impl TryFrom<RawSince> for Since {
    type Error = SinceError;

    fn try_from(raw: RawSince) -> Result<Self, SinceError> {
        Self::new(&raw.epoch, raw.seq.0)
    }
}

/// What a returning client asks for.
#[derive(Debug)]
pub(crate) struct Resumption {
    pub(crate) since: Since,
    /// Whether one update with `n` stands for all missed ones.
    pub(crate) merge_missed: bool,
}

/// The result of a resume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Resume {
    /// All missed updates are available.
    Recovered,
    /// The client did not request a resume.
    NotAsked,
    /// The client's last update has another epoch.
    OtherEpoch,
    /// The client's `seq` was never assigned.
    Ahead,
    /// Some missed updates are no longer kept.
    RingExceeded,
    /// The client missed more than [`resume_max`](crate::MarketConfig::resume_max).
    TooMany,
    /// The owner did not answer in time.
    OwnerUnreachable,
}

impl Resume {
    /// Its name as a metric label.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Recovered => "recovered",
            Self::NotAsked => "not_asked",
            Self::OtherEpoch => "other_epoch",
            Self::Ahead => "ahead",
            Self::RingExceeded => "ring_exceeded",
            Self::TooMany => "too_many",
            Self::OwnerUnreachable => "owner_unreachable",
        }
    }
}

/// The state with which a joining client starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinSnapshot {
    /// The payload of the newest update without `n`. `None` if there is no value.
    pub quote: Option<Bytes>,
    /// The epoch of the newest update in the form that clients get.
    pub epoch: EpochTag,
    /// The sequence number of the newest update. 0 if the value comes from another epoch or there is none.
    pub seq: u64,
    /// The snapshot contains all updates up to this stamp, and the stream continues after it. `None` if the owner did not answer; then
    /// every update is new.
    pub floor: Option<Stamp>,
    /// The result of the resume.
    pub resume: Resume,
    /// The payloads of the missed updates, oldest first.
    pub missed: Vec<Bytes>,
    /// Whether the value is live.
    pub status: Status,
    /// The time since the newest quote was accepted.
    pub age: Option<Duration>,
    /// `None` while the symbol is trading.
    pub halt: Option<Arc<Halt>>,
}

impl JoinSnapshot {
    /// Whether `missed` has all updates that the client missed.
    #[must_use]
    pub fn recovered(&self) -> bool {
        self.resume == Resume::Recovered
    }

    /// Whether no node of the cluster owned the symbol, because it was never quoted.
    pub(crate) fn has_no_owner(&self) -> bool {
        self.floor.is_some_and(|floor| floor.epoch == Epoch::default())
    }

    /// Its value, if it has one.
    #[must_use]
    pub fn into_latest(self, symbol: Symbol) -> Option<Latest> {
        let (quote, age) = self.quote.zip(self.age)?;
        Some(Latest { symbol, quote, stamp: self.floor.unwrap_or_default(), status: self.status, age, halt: self.halt })
    }

    /// The join reply, which is also the payload of `snapshot`: `{quote, epoch, seq, recovered, missed, status, age_us, halt}`.
    #[must_use]
    pub fn to_json(&self) -> Bytes {
        let text =
            self.quote.as_ref().map_or(4, Bytes::len) + self.missed.iter().map(|json| json.len() + 1).sum::<usize>();
        let mut out = Vec::with_capacity(text + 160);
        out.extend_from_slice(b"{\"quote\":");
        out.extend_from_slice(self.quote.as_deref().unwrap_or(b"null"));
        out.extend_from_slice(b",\"epoch\":\"");
        out.extend_from_slice(self.epoch.as_str().as_bytes());
        out.extend_from_slice(b"\",\"seq\":");
        write_integer(&mut out, self.seq);
        out.extend_from_slice(if self.recovered() { b",\"recovered\":true" } else { b",\"recovered\":false" });
        out.extend_from_slice(b",\"missed\":[");
        for (place, update) in self.missed.iter().enumerate() {
            if place > 0 {
                out.push(b',');
            }
            out.extend_from_slice(update);
        }
        out.extend_from_slice(b"],\"status\":\"");
        out.extend_from_slice(self.status.state.as_str().as_bytes());
        out.push(b'"');
        if let Some(age) = self.age {
            out.extend_from_slice(b",\"age_us\":");
            write_integer(&mut out, u64::try_from(age.as_micros()).unwrap_or(u64::MAX));
        }
        out.push(b'}');
        add_halt(out.into(), self.halt.as_deref())
    }

    /// The payload of `status`. That of a halt repeats the quote.
    pub(crate) fn status_json(&self) -> Bytes {
        status_json(self.status, self.halt.as_ref().and(self.quote.as_deref()), self.halt.as_deref())
    }
}

/// The newest value of a symbol, for single requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Latest {
    /// The instrument.
    pub symbol: Symbol,
    /// The payload of the newest update without `n`.
    pub quote: Bytes,
    /// The stamp of the update. If two nodes return different values, the higher stamp has the newer one.
    pub stamp: Stamp,
    /// Whether the value is live.
    pub status: Status,
    /// The time since the quote was accepted.
    pub age: Duration,
    /// `None` while the symbol is trading.
    pub halt: Option<Arc<Halt>>,
}

impl Latest {
    /// The update with two more keys: `age_us` and `status`.
    #[must_use]
    pub fn to_json(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.quote.len() + 48);
        out.extend_from_slice(self.quote.strip_suffix(b"}").unwrap_or(&self.quote));
        out.extend_from_slice(b",\"age_us\":");
        write_integer(&mut out, u64::try_from(self.age.as_micros()).unwrap_or(u64::MAX));
        out.extend_from_slice(b",\"status\":\"");
        out.extend_from_slice(self.status.state.as_str().as_bytes());
        out.extend_from_slice(b"\"}");
        out.into()
    }
}

#[cfg(test)]
mod tests {
    use tickwire_pubsub::Epoch;

    use super::*;

    fn snapshot() -> JoinSnapshot {
        let epoch = Epoch { clock: 1, incarnation: 2, node: 3 };
        JoinSnapshot {
            quote: Some(Bytes::from_static(b"{\"seq\":3}")),
            epoch: epoch.tag(),
            seq: 3,
            floor: Some(Stamp { epoch, seq: 3 }),
            resume: Resume::Recovered,
            missed: vec![Bytes::from_static(b"{\"seq\":2}"), Bytes::from_static(b"{\"seq\":3}")],
            status: Status { state: State::Ok, since_us: 5 },
            age: None,
            halt: None,
        }
    }

    #[test]
    fn join_reply_has_the_documented_json() {
        let reply = snapshot();
        let tag = reply.epoch;
        let expected = format!(
            r#"{{"quote":{{"seq":3}},"epoch":"{tag}","seq":3,"recovered":true,"missed":[{{"seq":2}},{{"seq":3}}],"status":"ok"}}"#
        );
        assert_eq!(reply.to_json(), expected);
    }

    #[test]
    fn since_needs_an_epoch_and_a_seq() {
        let read = |text: &str| serde_json::from_str::<Since>(text).map_err(|error| error.to_string());
        assert_eq!(read(r#"{"epoch":"abc","seq":7}"#), Ok(Since::new("abc", 7).unwrap()));
        assert_eq!(read(r#"{"symbol":"A","bid":"1","epoch":"abc","seq":7}"#), Ok(Since::new("abc", 7).unwrap()));
        for seq in ["7.0", "7e0", "0.7E1", "\"7\"", "\"7.0\""] {
            assert_eq!(read(&format!(r#"{{"epoch":"abc","seq":{seq}}}"#)), Ok(Since::new("abc", 7).unwrap()), "{seq}");
        }
        let long = format!(r#"{{"epoch":"{}","seq":7}}"#, "x".repeat(65));
        for text in [
            r#"{"epoch":"abc"}"#,
            r#"{"epoch":"abc","seq":-1}"#,
            r#"{"epoch":1,"seq":1}"#,
            "7",
            r#"{"epoch":"a","seq":1.5}"#,
            r#"{"epoch":"a","seq":-0.5}"#,
            r#"{"epoch":"a","seq":1e300}"#,
            r#"{"epoch":"a","seq":"x"}"#,
            r#"{"epoch":"a","seq":null}"#,
            &long,
        ] {
            assert!(read(text).is_err(), "{text}");
        }
    }

    #[test]
    fn latest_value_has_its_age() {
        let latest = Latest {
            symbol: Symbol::new("EURUSD").unwrap(),
            quote: Bytes::from_static(b"{\"seq\":3}"),
            stamp: Stamp::default(),
            status: Status { state: State::Stale, since_us: 5 },
            age: Duration::from_millis(2),
            halt: None,
        };
        assert_eq!(latest.to_json(), r#"{"seq":3,"age_us":2000,"status":"stale"}"#);
        assert_eq!(latest.status.to_json(), r#"{"state":"stale","since_us":5}"#);
    }
}
