//! Measures how long a test waits for three nodes. Run it with the profile of tests, which are not optimized.
#![expect(clippy::print_stdout, reason = "it prints its result")]

use std::time::Instant;

use tickwire::App;

const RUNS: usize = 21;

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let mut times = Vec::new();
    for _ in 0..RUNS {
        let began = Instant::now();
        let cluster = tickwire_testing::start(3, || App::new(async |node| Ok(node))).await;
        times.push(began.elapsed());
        cluster.stop().await;
    }
    let first = times[0];
    times.sort();
    println!(
        "three nodes of a test are ready after {:.0?} (median), the first ones after {first:.0?}",
        times[RUNS / 2]
    );
}
