//! The sessions of the clients of one node.
//!
//! [`connect`] gives a client its session, and [`connection`] has the calls of gateways. [`lifetime`] publishes wills
//! and ends sessions. [`copies`] makes one session of the copies that come from other nodes and from the store.

mod connect;
mod connection;
mod copies;
mod delivery;
mod known;
mod lifetime;
mod pacing;
mod receiving;
mod state;
mod subscriptions;

pub use self::{
    connect::{ConnectRefusal, Connecting},
    connection::{Address, CloseCause, Connection, Gateway, Signal},
    delivery::{Flushed, Outlet},
    receiving::{Destination, Receiving},
    state::SessionId,
    subscriptions::{Added, RetainHandling, SubscribeRefusal, Subscribed},
};
pub(crate) use self::{
    copies::SessionCopy,
    lifetime::{LastWill, RETURN_TIME_MS, Timers, WillDoubt},
    pacing::SlowSessions,
    state::{ClientSession, Departure, DepartureStage, FormerNode, Lineage, Phase, Rank, SessionState},
    subscriptions::Subscriber,
};
