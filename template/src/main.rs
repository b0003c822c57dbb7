//! A Tickwire node with own code. Start it with `cargo run -- serve`.

mod app;

use std::process::ExitCode;

// With the allocator of the system, sockets take three times the memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    app::app().main()
}
