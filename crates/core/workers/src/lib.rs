//! Worker threads that own the connections of a node, for any number of protocols.
//!
//! A [`Protocol`] reads the bytes of its clients and decides what they may do. The worker does the rest: it accepts connections, with or without
//! TLS, delivers published messages, merges updates for slow clients, limits rates and queues, and closes what is idle or broken. All protocols
//! of a node share one [`Pool`] of threads.
//!
//! A worker is one thread with one `mio` poll. It owns its sockets with their queues, so they need no locks. Each turn handles all pending input
//! (published messages, commands, readable sockets and timers), which fills the queues. Then each socket with new data is written once. Under
//! high load, writes are delayed a little to combine messages. Joins with an interval get their updates at the ticks of their socket.

mod adopting;
mod backlog;
mod client;
pub mod close;
mod closing;
mod command;
mod config;
mod deliver;
mod encoding;
#[cfg(test)]
mod fixtures;
mod inbox;
mod lag_histogram;
mod limited;
mod link;
pub mod metrics;
mod node;
mod outbox;
mod pacer;
mod panics;
mod pool;
mod protocol;
mod rate_limits;
mod read;
mod retiring;
mod shared;
mod shortcut;
mod socket;
mod sockets;
pub mod survey;
mod surveying;
#[cfg(feature = "testing")]
pub mod testing;
mod ticks;
mod timers;
mod tls;
mod topics;
mod traffic;
mod transport;
mod turn;
mod wakeup;
mod worker;

pub use adopting::{AdoptError, Adopting};
pub use backlog::{Backlog, Backlogs, LATE_AFTER, Recipient};
pub use client::Client;
pub use close::{CloseCode, CloseReason};
pub use command::CommandQueue;
pub use config::PoolConfig;
pub use encoding::{BATCH_ENCODING, ENCODINGS, Encoding};
pub use lag_histogram::LagSnapshot;
pub use link::CustomLink;
pub use panics::catch_panic;
pub use pool::Pool;
pub use protocol::{Protocol, ProtocolNumber};
pub use shared::WorkerHandle;
pub use socket::ensure_slot;
pub use transport::Transport;
pub use worker::Worker;
