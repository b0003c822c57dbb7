//! The Phoenix protocol (docs/protocol.md), tested with real sockets and raw bytes. The client code is independent of the server.
//!
//! `product` starts a node within the test process, `playground` starts the real binary with `config/demo.toml`, and `demo` starts either this binary
//! or a server that uses only the library.
//! No test proves anything by waiting for a fixed time.

mod abuse;
mod autobahn;
mod binary;
mod client;
mod deflate;
mod delivery;
mod demo;
mod endings;
mod frames;
mod joins;
mod json;
mod playground;
mod product;
mod upgrade;
