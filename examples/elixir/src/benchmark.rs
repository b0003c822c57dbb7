//! The program that `make bench NAME=custom` measures. It is not an example: its work on quotes never returns.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};
use tickwire::{App, Call, Error, Node, Update};

#[derive(Serialize, Deserialize)]
struct Ping;

impl Call for Ping {
    const NAME: &'static str = "ping";
    type Answer = ();
}

/// Calls all nodes several times.
#[derive(Serialize, Deserialize)]
struct TimeCalls {
    calls: usize,
    nodes: usize,
}

impl Call for TimeCalls {
    const NAME: &'static str = "time_calls";
    const OPERATORS: bool = true;
    /// The seconds of each call.
    type Answer = Vec<f64>;
}

async fn time_calls(node: Arc<Node>, TimeCalls { calls, nodes }: TimeCalls) -> Result<Vec<f64>, Error> {
    let mut seconds = Vec::new();
    for _ in 0..calls {
        // Calls are usually rare, so the threads have to be woken for each one.
        tokio::time::sleep(Duration::from_millis(10)).await;
        let began = Instant::now();
        let answers = node.call_all(&Ping, Duration::from_secs(5)).await;
        seconds.push(began.elapsed().as_secs_f64());
        if answers.iter().filter(|answer| answer.result.is_ok()).count() != nodes {
            return Err(format!("expected {nodes} answers: {answers:?}").into());
        }
    }
    Ok(seconds)
}

fn endless(_node: &Node, turns: &mut u64, _update: &Update) -> Result<(), Error> {
    loop {
        *turns = std::hint::black_box(turns.wrapping_add(1));
    }
}

pub(crate) fn app() -> App<Node> {
    App::new(async |node| Ok(node)).quotes("endless", "BENCH.*", endless).call(async |_, Ping| Ok(())).call(time_calls)
}
