//! A Phoenix Channels client (protocol V2) for tests, benchmarks and users.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use tickwire_client::{Client, Follow, Options, Ticker};
//!
//! let client = Client::connect(Options::new("ws://127.0.0.1:4000/socket")?).await?;
//! let mut ticker = Ticker::join(&client, "EURUSD", Follow::default()).await?;
//! while let Some(change) = ticker.next().await {
//!     println!("{change:?}");
//! }
//! # Ok(()) }
//! ```
//!
//! After a lost connection, the client reconnects with exponential back-off and jitter. Then it joins every channel again. Join parameters
//! are computed again for each join, so a [`Ticker`] resumes where it was.
//!
//! All decisions are made by a pure state machine. One task per client does the I/O. If a consumer does not read its channel, the client
//! stops reading the socket instead of queueing without limit. The server then conflates updates for it.

mod client;
mod options;
mod state_machine;
mod ticker;
mod transport;
pub mod wire;

pub use client::{CallError, Channel, Client, JoinError, Link};
pub use options::{InvalidUrl, Options};
pub use state_machine::{Disconnect, Event, Interruption, Params};
pub use ticker::{
    Change, Fault, Feed, FeedState, Follow, Follower, Malformed, Mark, Quote, Snapshot, Tally, Ticker, Update,
};
pub use tickwire_channels::message::Payload;
pub use tickwire_timing::Backoff;
pub use transport::ConnectError;
