//! What a client asks of a watchlist, and why it can be refused.

use std::time::{Duration, Instant};

use tickwire_access::gate::WatchlistUsage;
use tickwire_market::FieldNames;
use tickwire_timing::RateLimit;

use super::fields::Field;
use crate::reading::params::read_max_rate;

/// The most symbols of one list.
pub const ROWS_MAX: usize = 5_000;
/// A client can open a full list before it leaves another one.
const SOCKET_ROWS_MAX: usize = 10_000;
/// A socket or a call may add 20,000 symbols at once, and then 5,000 a second.
const ADDITIONS: RateLimit = RateLimit::every(Duration::from_micros(200), 20_000);
/// A list keeps the names of invalid symbols too, up to this length.
pub(super) const NAME_BYTES_MAX: usize = 256;
const INTERVAL: Duration = Duration::from_millis(250);
/// About one frame of a screen.
const INTERVAL_MIN: Duration = Duration::from_millis(20);

/// The fields and the rate of a list.
#[derive(Debug)]
pub struct Options {
    pub(super) fields: Vec<Field>,
    pub(super) interval: Duration,
    pub(super) format: Format,
    pub(super) declared: FieldNames,
}

/// How a list writes its rows.
#[derive(Debug, Clone, Copy)]
pub enum Format {
    Json,
    Protobuf,
}

/// A request is refused as a whole, and the list stays as it was.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchlistError {
    #[error("{0}")]
    Invalid(String),
    #[error("a watchlist can have at most {ROWS_MAX} symbols")]
    ListFull,
    #[error("the watchlists of one socket can have at most {0} symbols together")]
    SocketFull(usize),
    #[error("this client adds symbols too quickly; try again in a second")]
    Busy,
    #[error("this node has no memory for further rows of watchlists; try another node, or later")]
    MemoryFull,
}

impl WatchlistError {
    /// The stable code of `docs/codes.md`.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Invalid(_) => "invalid_params",
            Self::ListFull | Self::SocketFull(_) => "watchlist_full",
            Self::Busy => "busy",
            Self::MemoryFull => "memory_full",
        }
    }
}

impl Options {
    /// Every list gets the status, so that no client can mistake an old price for a live one.
    pub fn read<'a>(
        names: impl Iterator<Item = &'a str>,
        max_rate: Option<&str>,
        declared: &FieldNames,
    ) -> Result<Self, WatchlistError> {
        let invalid = |problem: &str| {
            let known: Vec<_> = Field::all(declared).map(|field| field.name(declared)).collect();
            WatchlistError::Invalid(format!("fields: {problem}; choose from {}", known.join(", ")))
        };
        let mut fields = Vec::new();
        for name in names {
            let field = Field::all(declared).find(|field| field.name(declared) == name);
            let field = field.ok_or_else(|| invalid(&format!("{:?} is unknown", format!("{name:.40}"))))?;
            if !fields.contains(&field) {
                fields.push(field);
            }
        }
        if fields.is_empty() {
            return Err(invalid("at least one is required"));
        }
        if !fields.contains(&Field::Status) {
            fields.push(Field::Status);
        }
        let interval = max_rate.map_or(Ok(Some(INTERVAL)), read_max_rate).map_err(WatchlistError::Invalid)?;
        let interval = interval.unwrap_or_default().max(INTERVAL_MIN);
        Ok(Self { fields, interval, format: Format::Json, declared: declared.clone() })
    }

    /// `None` keeps the interval.
    pub fn with_interval(self, interval: Option<Duration>) -> Self {
        Self { interval: interval.unwrap_or(self.interval).max(INTERVAL_MIN), ..self }
    }

    pub fn with_format(self, format: Format) -> Self {
        Self { format, ..self }
    }

    /// On a server with delayed symbols, every list also gets the delay.
    pub fn with_delay(mut self, has_delays: bool) -> Self {
        if has_delays && !self.fields.contains(&Field::Delay) {
            self.fields.push(Field::Delay);
        }
        self
    }

    /// The join reply, which names the columns of all rows.
    pub fn reply(&self) -> String {
        let names: Vec<_> = self.fields.iter().map(|field| field.name(&self.declared)).collect();
        serde_json::json!({ "fields": names }).to_string()
    }

    /// Whether the list needs more than the tickers of its symbols.
    pub(super) fn has_day(&self) -> bool {
        self.fields.iter().any(|field| matches!(field, Field::Day(_) | Field::Declared(_)))
    }
}

/// Counts new rows against the limits of a socket or a call.
pub fn admit(usage: &mut WatchlistUsage, count: usize) -> Result<(), WatchlistError> {
    if usage.rows + count > SOCKET_ROWS_MAX {
        return Err(WatchlistError::SocketFull(SOCKET_ROWS_MAX));
    }

    let now = Instant::now();
    let taken = ADDITIONS.take(usage.added_until.unwrap_or(now), now, count.try_into().unwrap_or(u32::MAX));
    usage.added_until = Some(taken.map_err(|_| WatchlistError::Busy)?);
    usage.rows += count;
    Ok(())
}
