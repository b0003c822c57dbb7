//! A whole Tickwire node with your own channels, tasks and calls.
//!
//! Start from [`App`]. A program that ends with [`App::main`] has the flags, settings, signals and endpoints of
//! `tickwire serve`, and joins a cluster in the same way. [`Node`] is the handle through which your code broadcasts,
//! calls other nodes and counts.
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
//! The repository has the guide `docs/elixir.md` with complete examples, and the reference `docs/own-code.md`. The
//! crate `tickwire-testing` starts a cluster of your program inside a test.

mod app;
mod commands;
mod listeners;
mod quotes;
mod web;

pub use serde_json::json;
/// The version of axum that [`App::routes`] takes.
pub use tickwire_custom::axum;
#[doc(inline)]
pub use tickwire_custom::{
    Answer, AsyncChannel, Call, Caller, Channel, Client, Connection, Counter, Credentials, Decimal, Error, Event,
    Gauge, Histogram, Joined, Live, Login, Message, Node, Payload, Quote, Reply, Session, Subscriber, Trade, Update,
};

pub use self::app::App;
