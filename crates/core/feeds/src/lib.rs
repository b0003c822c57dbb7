//! Feeds: sources of quotes inside the server. This crate is for users, and `tickwire-market` re-exports it as its module `feed`.
//!
//! A feed has a pure part, which reads or generates [`Tick`]s, and a small loop, which waits until each tick is due and offers it to a
//! [`QuoteSink`]. The sink is the market, or a publisher that sends to another server.
//!
//! A venue that sends JSON over WebSocket needs no code, only a profile. See `docs/profiles.md`.
//!
//! - [`Feeds::start`] runs the feeds of a server. Each feed is supervised and has a name, a state, a restart policy and metrics.
//! - [`replay::Replay`] plays recordings once, for a command line. Call [`Replay::open`](replay::Replay::open) and then
//!   [`play`](replay::Replay::play), with an [`Observer`](replay::Observer) for progress and problems.
//!
//! ```no_run
//! # use tickwire_feeds::{QuoteSink, replay::{Observer, Problem, Progress, Replay, ReplayConfig}};
//! # use tokio_util::{sync::CancellationToken, task::TaskTracker};
//! struct Bar;
//!
//! impl Observer for Bar {
//!     fn progress(&self, progress: &Progress) {
//!         eprint!("\r{} of {} bytes, {} quotes", progress.bytes_read, progress.bytes_total, progress.accepted);
//!     }
//!     fn problem(&self, problem: &Problem) {
//!         eprintln!("{problem}");
//!     }
//! }
//!
//! async fn replay(server: impl QuoteSink) -> Result<Progress, Box<dyn std::error::Error>> {
//!     let config = ReplayConfig { speed: "10".parse()?, ..ReplayConfig::new(vec!["ticks/".into()]) };
//!     let replay = Replay::open(config, Default::default())?;
//!     Ok(replay.play("replay", &server, &Bar, &TaskTracker::new(), &CancellationToken::new()).await?)
//! }
//! ```
//!
//! The kinds of feeds are [`replay`] (recorded files), [`binance`] (a live public stream) and [`simulated`] (generated quotes, marked as
//! simulated).

pub mod binance;
mod book_ticker;
mod books;
mod connection;
mod credentials;
mod delivery;
#[cfg(test)]
mod fixtures;
mod health;
mod http;
pub mod metrics;
mod pace;
mod played_books;
mod profile;
mod proxy;
pub mod replay;
pub mod simulated;
mod snapshots;
mod subscriptions;
mod supervisor;
#[cfg(feature = "testing")]
pub mod testing;
mod venue_depth;
mod venue_message;
mod venue_trade;
mod websocket;

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

pub use books::{BookFault, BookOptions, FeedBookMutation, FeedBooks, Numbering, Refusal};
pub use connection::LiveOptions;
pub use health::FeedHealth;
pub use pace::{Speed, SpeedError};
pub use profile::{BUILT_IN, Event, Limits, Ping, Profile, ProfileError, Reader, Scaled, Secrets};
pub use proxy::{Proxy, ProxyError};
pub use replay::warnings::Warnings;
pub use supervisor::{FeedConfig, FeedKind, FeedState, FeedStatus, Feeds, RestartPolicy};
use tickwire_quotes::{BookBudget, Decimal, Quote, SignedSymbols, Symbol};
pub use websocket::{Activity, IsOpen, RuleActivity, Venue, VenueError, WebSocketFeed, listen};

use self::simulated::SimulatedPast;

/// A quote or a trade with its time in a playback.
#[derive(Debug, Clone)]
pub struct Tick {
    /// When the quote is due, as time since the start of the playback at the recorded speed. It never decreases.
    pub at: Duration,
    /// The event time since the same start. It never decreases for the quotes of a symbol. Trades can be older than them.
    pub event: Duration,
    /// The quote. Its `ts` is set when it is played, unless the recorded times are kept.
    pub quote: Quote,
}

/// The result of an offer.
#[derive(Debug, Default)]
pub struct Offered {
    /// The number of accepted quotes.
    pub accepted: u64,
    /// The number of rejected quotes. They must not be offered again.
    pub rejected: u64,
    /// The quotes that the sink had no capacity for, in order. Offer them again.
    pub rest: Vec<Quote>,
    /// When to offer them again, if the sink knows.
    pub retry_after: Option<Duration>,
    /// The symbol of each rejected book record, with the reason.
    pub refusals: Vec<(Symbol, Refusal)>,
}

/// The sink is gone and can never accept quotes. A busy sink is not an error.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct SinkError(#[from] Box<dyn std::error::Error + Send + Sync>);

/// A destination for quotes.
pub trait QuoteSink: Send + Sync + 'static {
    /// Offers quotes in order, at most a few hundred at a time. The sink must apply the quotes of a symbol in this order.
    fn offer(&self, quotes: Vec<Quote>) -> impl Future<Output = Result<Offered, SinkError>> + Send;

    /// The newest mid prices of those symbols that have one. A simulated market continues from them.
    fn last_prices(&self, _symbols: Vec<Symbol>) -> impl Future<Output = Vec<(Symbol, Decimal)>> + Send {
        async { Vec::new() }
    }

    /// Adds the past of a simulated market to the bars of the symbols that have none. Quotes are offered in the meantime.
    fn fill_past(&self, _past: SimulatedPast) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Takes notices about the status of tickers, in order with the offers. A lost one only makes a status change later.
    fn notify(&self, _notices: Vec<Quote>) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// `None` if the feed shall publish no order books.
    fn books(&self) -> Option<&BookOptions> {
        None
    }

    /// Whether the sink may remember the trades of an earlier run of this feed, while no other node plays them.
    fn has_earlier_run(&self) -> bool {
        false
    }

    /// The symbols whose prices can be zero or negative.
    fn signed_symbols(&self) -> SignedSymbols {
        SignedSymbols::default()
    }

    /// The memory for the feed's copies of books.
    fn book_budget(&self) -> Arc<BookBudget> {
        Arc::default()
    }

    /// The publisher in the book records of a feed that can run on several nodes at once.
    fn book_publisher(&self, feed: &str) -> String {
        feed.to_owned()
    }
}

/// The wall clock in microseconds since the Unix epoch. Only the playback loops read it; pure code gets the time as an argument.
fn unix_us() -> i64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since_epoch.as_micros()).unwrap_or(i64::MAX)
}
