//! The examples of the guide `docs/elixir.md`. Each module is a whole program: its `main` would be `app().main()`.
#![expect(missing_debug_implementations, reason = "the examples show only what a program needs")]

pub mod aggregator;
pub mod chat;
pub mod dealer;
pub mod large_trades;
pub mod orders;
pub mod portfolio;
pub mod presence;
pub mod quotes;
pub mod refresh;
pub mod tcp_gateway;
pub mod telemetry;
pub mod ticker;
pub mod udp_gateway;
