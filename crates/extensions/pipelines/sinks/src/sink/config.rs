//! The settings of a sink. They name files, and hold no secret.

use std::{path::PathBuf, time::Duration};

use tickwire_bars::Interval;
use tickwire_connectors::ConnectionSettings;
use tickwire_market::{Symbol, names_copies};
use tickwire_pubsub::Pattern;
use tickwire_trust::ClientTls;

/// A `[[sink]]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SinkConfig {
    /// Names the sink in metrics, and its files. It has only letters, digits, `_` and `-`.
    pub name: String,
    /// The kind of rows.
    pub what: What,
    /// The symbols that get rows. If empty: all.
    pub symbols: Vec<Pattern>,
    /// The format of the rows.
    pub format: Format,
    /// The time of a point in the line protocol.
    pub time: PointTime,
    /// The time from one batch to the next, unless a batch is full.
    pub every: Duration,
    /// The most rows in a request.
    pub batch_rows: usize,
    /// Where a sink without a cursor begins.
    pub start: SinkStart,
    /// The reaction to a receiver that refuses all rows.
    pub all_refused: AllRefused,
    /// The receiver.
    pub destination: Destination,
}

impl SinkConfig {
    pub(super) fn includes(&self, symbol: &Symbol, is_copy: bool) -> bool {
        if self.symbols.is_empty() {
            return symbol.as_str() != crate::CHECK_SYMBOL && !is_copy;
        }
        self.symbols.iter().any(|pattern| pattern.matches(symbol.as_str()) && (!is_copy || names_copies(pattern)))
    }
}

/// The kind of rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum What {
    /// Each quote of the tick log.
    Quotes,
    /// Each trade, correction and cancellation of the tick log.
    Trades,
    /// The whole value of each symbol that has changed.
    Latest,
    /// The complete bars of an interval.
    Bars(Interval),
    /// The start and the end of each session.
    Sessions,
    /// Each value of a named field in the tick log.
    Fields,
}

impl What {
    /// The value of the setting.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Quotes => "quotes",
            Self::Trades => "trades",
            Self::Latest => "latest",
            Self::Bars(_) => "bars",
            Self::Sessions => "sessions",
            Self::Fields => "fields",
        }
    }

    /// Whether the rows come from the tick log.
    #[must_use]
    pub const fn reads_tick_log(self) -> bool {
        matches!(self, Self::Quotes | Self::Trades | Self::Fields)
    }
}

/// The format of rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Format {
    /// One JSON object on each line.
    Json,
    /// The line protocol of InfluxDB.
    Line {
        /// The measurement. It has no characters that need an escape.
        table: String,
    },
    /// `QuoteRow`, `TradeRow` or `BarRow` of `market.proto`.
    Protobuf,
}

/// Where a sink without a cursor begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SinkStart {
    /// With the oldest tick of the log.
    Oldest,
    /// With the next tick.
    Newest,
}

/// The reaction to a receiver that refuses all rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AllRefused {
    /// The sink waits, because the schema is probably wrong.
    Wait,
    /// The rows go to the file of refused rows.
    Skip,
}

/// The receiver of a sink.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Destination {
    /// Each batch is the body of a `POST`.
    Http(HttpSettings),
    /// Each row is a record.
    Broker {
        /// How to reach the message broker.
        connection: ConnectionSettings,
        /// The topic, subject or queue.
        topic: String,
        /// Whether at most one row of each symbol is in flight, which keeps their order if one is refused.
        sends_in_rounds: bool,
    },
}

impl Destination {
    /// The value of the setting `kind`.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Http(_) => "http",
            Self::Broker { connection, .. } => connection.kind.name(),
        }
    }
}

/// How to reach a receiver over HTTP. The files are read again after each failure and each reload, so they can be
/// replaced at any time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpSettings {
    /// The URL. `{batch}` stands for the name of a batch.
    pub url: UrlSetting,
    /// The user for basic authentication, and the file with its password.
    pub login: Option<(String, PathBuf)>,
    /// A file with one `Name: value` on each line.
    pub headers_file: Option<PathBuf>,
    /// The files for `https://`.
    pub tls: ClientTls,
    /// The longest time of a request.
    pub timeout: Duration,
}

/// A URL, or the file with one that contains a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UrlSetting {
    /// `url`
    Text(String),
    /// `url_file`
    File(PathBuf),
}

/// The time of a quote or a trade in the line protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PointTime {
    /// When the node accepted it.
    Accepted,
    /// Its `ts`, which a repeat has too.
    Published,
}
