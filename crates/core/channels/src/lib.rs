//! The Phoenix Channels protocol. Its sockets belong to [worker threads](tickwire_workers), which can serve other protocols too.
//!
//! An application implements [`Kind`] and [`Channel`], and assigns them to topics with a [`Router`]. [`Workers`] serve the sockets:
//! [`Workers::adopt`] accepts a connection from any HTTP server after its upgrade.
//!
//! ```
//! use tickwire_channels::{Context, Flow, JoinRequest, Joined, Joining, Payload, Router, Status};
//!
//! // Replies to each event with its payload, on every topic that starts with `echo:`.
//! fn echo(_event: &str, payload: &Payload, context: &mut Context<'_>) -> Flow {
//!     context.reply(Status::Ok, payload.clone());
//!     Flow::Continue
//! }
//! let router = Router::new().on("echo:*", |_: JoinRequest| Joining::from(Joined::new(echo)))?;
//! assert!(router.find("echo:anything").is_some());
//! # Ok::<(), tickwire_channels::BadPattern>(())
//! ```
//!
//! This crate is deliberately independent of the market, the cluster and any HTTP framework.

pub mod channel;
pub mod deflate;
mod encoding;
mod handle;
pub mod handshake;
pub mod json;
mod listen;
pub mod longpoll;
pub mod message;
pub mod metrics;
mod panics;
mod read_window;
mod redirect;
pub mod router;
pub mod serializer;
mod session;
mod socket;
pub mod survey;
#[cfg(feature = "testing")]
pub mod testing;
pub mod websocket;
mod worker;

pub use channel::{
    Channel, ChannelHandle, Common, Context, Flow, HandleError, JoinRequest, Joined, Joining, Kind, Left,
    PostponedEvent, Refusal, Renewal, ReplyHandle, ReservedReply, Stop,
};
pub use listen::{Endpoint, listen};
pub use message::Payload;
pub use read_window::{AfterMessage, PingWindow, ReadWindow};
pub use redirect::Redirect;
pub use router::{BadPattern, Pattern, PatternError, Router};
pub use serializer::{Status, Wire, WireFormat};
pub use socket::{MountLimits, SocketInfo};
pub use tickwire_workers::{CloseCode, CloseReason, LagSnapshot, close};
pub use worker::{
    AdoptError, Adopting, JoinLimit, PollAnswer, PollId, PollMessage, PublishAnswer, Transport, Workers, WorkersConfig,
    watcher::{SocketCloser, SocketWatcher},
};
