//! Puts load on a running server, and measures deliveries, latency, losses, and the resources of the server.
//!
//! Publishers keep to a schedule, even if the server is slow ([`Load::rate`]). Latency is the time from when a quote was due. Readers check
//! every delivery: `n` must explain each gap in `seq`, and no update may arrive twice or out of order. The bench often shares its machine
//! with the server, so it must need little CPU time. Each thread reads many sockets, and frames are scanned instead of parsed.
//!
//! A `ServerAdapter` contains the protocol of a server. Everything else is the same for all servers.

mod adapter;
mod admin;
mod balancer;
mod check;
mod compare;
mod error;
mod frames;
mod http;
mod limit;
mod machine;
mod mesh;
mod owned;
mod payload;
mod peer;
pub mod plot;
mod precise_sleep;
mod probe;
mod publisher;
mod reader;
mod report;
mod run;
mod scan;
mod schedule;
mod socket;
mod socket_pool;
mod summary;
mod system;
mod tally;
mod tickwire;
mod traffic;
mod wire;

pub use admin::plain_http_client;
pub use check::Checks;
pub use compare::{Comparison, Figure, Row, compare, grouped};
pub use error::BenchError;
pub use limit::LimitServer;
pub use machine::spawn_on;
pub use mesh::mesh;
pub use peer::Peer;
pub use report::{
    Delivered, Ingest, Mesh, MeshNode, Opening, PerRead, Percentiles, Report, Server, ServerLag, Setup, Slow, Storm,
};
pub use run::{Load, Rate, Stall, Target, run};
pub use system::AcceptQueue;
pub use tickwire::Via;
pub use traffic::Traffic;

/// The parts from which an extension builds the load generator of its own protocol.
pub mod parts {
    pub use crate::{
        http::Connection,
        machine::pin_to_core,
        precise_sleep::{pause, sleep_until, use_precise_timer},
        probe::Probe,
        report::{histogram, record, write_rows},
        schedule::{Schedule, Symbols, unix_us},
        system::{cpu_seconds, thread_cpu_seconds},
    };
}
