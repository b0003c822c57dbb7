//! A whole Tickwire node with your own channels, tasks and calls.
//!
//! Start from [`App`]. A program that ends with [`App::main`] has the flags, settings, signals and endpoints of `tickwire serve`, and joins a cluster
//! in the same way. [`Node`] is the handle through which your code broadcasts, calls other nodes and counts.
//!
//! ```no_run
//! use tickwire::{App, Channel, Client, Error, Joined, Payload, Reply, json};
//!
//! struct Chat;
//!
//! impl Channel for Chat {
//!     fn handle(&mut self, _event: &str, message: &Payload, client: &Client) -> Result<Reply, Error> {
//!         client.broadcast("message", message)?;
//!         Ok(Reply::ok(json!({})))
//!     }
//! }
//!
//! fn main() -> std::process::ExitCode {
//!     App::new(async |_node| Ok(())).channel("chat:*", async |_, _, _| Ok(Joined::new(Chat))).main()
//! }
//! ```
//!
//! The repository has the guide `docs/elixir.md` with complete examples, and the reference `docs/own-code.md`. The crate `tickwire-testing` starts a
//! cluster of your program inside a test.

mod app;
mod commands;
mod ports;
mod quotes;
mod web;

pub use serde_json::json;
#[doc(inline)]
pub use tickwire_custom::Answer;
#[doc(inline)]
pub use tickwire_custom::AsyncChannel;
#[doc(inline)]
pub use tickwire_custom::Call;
#[doc(inline)]
pub use tickwire_custom::Caller;
#[doc(inline)]
pub use tickwire_custom::Channel;
#[doc(inline)]
pub use tickwire_custom::Client;
#[doc(inline)]
pub use tickwire_custom::Connection;
#[doc(inline)]
pub use tickwire_custom::Counter;
#[doc(inline)]
pub use tickwire_custom::Credentials;
#[doc(inline)]
pub use tickwire_custom::Decimal;
#[doc(inline)]
pub use tickwire_custom::Error;
#[doc(inline)]
pub use tickwire_custom::Event;
#[doc(inline)]
pub use tickwire_custom::Gauge;
#[doc(inline)]
pub use tickwire_custom::Histogram;
#[doc(inline)]
pub use tickwire_custom::Joined;
#[doc(inline)]
pub use tickwire_custom::Live;
#[doc(inline)]
pub use tickwire_custom::Login;
#[doc(inline)]
pub use tickwire_custom::Message;
#[doc(inline)]
pub use tickwire_custom::Node;
#[doc(inline)]
pub use tickwire_custom::Payload;
#[doc(inline)]
pub use tickwire_custom::Quote;
#[doc(inline)]
pub use tickwire_custom::Reply;
#[doc(inline)]
pub use tickwire_custom::Session;
#[doc(inline)]
pub use tickwire_custom::Subscriber;
#[doc(inline)]
pub use tickwire_custom::Trade;
#[doc(inline)]
pub use tickwire_custom::Update;
/// The version of axum that [`App::routes`] takes.
pub use tickwire_custom::axum;

pub use self::app::App;
