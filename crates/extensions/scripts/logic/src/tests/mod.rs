//! Scripts in both engines, through the runner.

mod limits;
mod luau;
mod wasm;

use std::time::Duration;

use tickwire_quotes::SignedSymbols;

use crate::{Compiled, Failure, Limits, STACK_BYTES, TestRunner};

/// Enough time for a build without optimisations.
const PATIENT: Limits = Limits { call_time: Duration::from_secs(1), memory_bytes: 4 << 20 };

const SHOUT: &str = r#"{"message": [{"user": "ann"}, "room:1", "shout", {}]}"#;

fn seconds(text: &str) -> Option<Duration> {
    text.strip_suffix('s')?.parse().ok().map(Duration::from_secs)
}

fn on_large_stack<T: Send>(work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        std::thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, work).unwrap().join().unwrap()
    })
}

fn compile(file: &[u8], limits: Limits) -> Result<Compiled, Failure> {
    on_large_stack(|| Compiled::new("s", file, limits, seconds))
}

/// Why a file is refused.
fn refusal(file: impl AsRef<[u8]>) -> String {
    compile(file.as_ref(), PATIENT).unwrap_err().message
}

/// The results of some lines.
fn run(file: impl AsRef<[u8]>, limits: Limits, lines: &[&str]) -> Vec<String> {
    let script = compile(file.as_ref(), limits).unwrap();
    on_large_stack(|| {
        let mut runner = TestRunner::new(script, SignedSymbols::default());
        lines.iter().filter_map(|line| runner.line(line).unwrap()).collect()
    })
}

/// A script whose hook `message` has this body.
fn hook(body: &str) -> String {
    format!("return {{ states = {{'s'}}, message = function(client, topic, event, payload)\n{body}\nend }}")
}
