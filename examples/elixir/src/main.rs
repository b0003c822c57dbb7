//! Runs the example that the variable `EXAMPLE` names: `EXAMPLE=chat cargo run --bin example -- serve`.

mod benchmark;

use std::process::ExitCode;

use tickwire_examples as examples;

// With the allocator of the system, sockets take three times the memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[expect(clippy::print_stderr, reason = "no log has been started")]
fn main() -> ExitCode {
    match std::env::var("EXAMPLE").unwrap_or_default().as_str() {
        "aggregator" => examples::aggregator::app().main(),
        "benchmark" => benchmark::app().main(),
        "chat" => examples::chat::app().main(),
        "dealer" => examples::dealer::app().main(),
        "large_trades" => examples::large_trades::app().main(),
        "orders" => examples::orders::app().main(),
        "portfolio" => examples::portfolio::app().main(),
        "presence" => examples::presence::app().main(),
        "quotes" => examples::quotes::app().main(),
        "refresh" => examples::refresh::app().main(),
        "tcp_gateway" => examples::tcp_gateway::app().main(),
        "telemetry" => examples::telemetry::app().main(),
        "ticker" => examples::ticker::app().main(),
        "udp_gateway" => examples::udp_gateway::app().main(),
        _ => {
            eprintln!("set EXAMPLE to the name of a module in examples/elixir/src, such as EXAMPLE=chat");
            ExitCode::from(2)
        }
    }
}
