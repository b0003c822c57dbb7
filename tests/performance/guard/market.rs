//! The whole way of a quote in the rows `batches` and `batches-cluster` of `bench/bench-peers`, without bars and timers.

use std::path::Path;

use anyhow::Result;
use tickwire_tests::cluster::free_port;

use crate::{
    callgrind::{Count, PERIODIC},
    cluster::{owned, wait_for_peers},
    publisher::{Body, HttpPublisher, SYMBOLS, quote},
    server::Server,
    socket::{Format, Socket},
    windows::{Window, cheapest},
};

const BATCH: usize = 100;
/// The symbols of a socket, and the sockets of a symbol.
const FOLLOWED: usize = 50;
const FOLLOWERS: usize = 3;

/// Short rings are full before the count begins.
const SETS: [&str; 1] = ["market.ring=4"];

/// The thread of the bars, and the replicas: under valgrind, nearly each quote would cause one. Callgrind misses names with wildcards.
pub(crate) const LEFT_OUT: [&str; 3] = [
    "tickwire_bars::worker::inputs::apply_updates",
    "<tickwire_market::market::Market>::replicate",
    "<tickwire_market::market::Market>::receive",
];

/// The cost of a quote on all these nodes. The first one owns the symbols.
pub(crate) fn quotes(binary: &Path, names: &[&str]) -> Result<Count> {
    let mut nodes = start(binary, names)?;
    let symbols: Vec<_> = owned(names, (0..).map(|number| format!("S{number:05}"))).take(SYMBOLS).collect();
    let quotes = |first: usize, count| -> Vec<_> {
        (first..first + count).map(|number| quote(symbols[number % SYMBOLS].clone(), number)).collect()
    };
    let mut publisher = HttpPublisher::connect(&nodes[0])?;
    let filled = 4 * SYMBOLS;
    publisher.publish(Body::Json, &quotes(0, filled))?;
    let mut sockets = Vec::new();
    for followed in symbols.chunks(FOLLOWED) {
        for node in nodes.iter().cycle().take(FOLLOWERS) {
            let mut socket = Socket::open(node.http, Format::V2)?.skipping_status();
            followed.iter().try_for_each(|symbol| socket.join(&format!("ticker:{symbol}")))?;
            sockets.push(socket);
        }
    }
    cheapest(&mut Vec::from_iter(&mut nodes), Window { steps: 100, pieces_per_step: BATCH }, |step| {
        publisher.publish(Body::Json, &quotes(filled + step * BATCH, BATCH))?;
        let first = step * BATCH % SYMBOLS / FOLLOWED * FOLLOWERS;
        let mut reached = sockets.iter_mut().skip(first).take(BATCH / FOLLOWED * FOLLOWERS);
        reached.try_for_each(|socket| socket.deliveries("update", FOLLOWED))
    })
}

fn start(binary: &Path, names: &[&str]) -> Result<Vec<Server>> {
    let left_out = [&LEFT_OUT[..], &PERIODIC].concat();
    if names.len() == 1 {
        return Ok(vec![Server::start_uncounted_without(&left_out, binary, &SETS)?]);
    }
    let meshes: Vec<_> = names.iter().map(|_| format!("127.0.0.1:{}", free_port())).collect();
    let seeds = format!("cluster.seeds={}", meshes.join(","));
    let start = |(name, mesh)| {
        let (id, listen) = (format!("node.id={name}"), format!("listen.mesh={mesh}"));
        let sets = [&["cluster.discovery=static", &id, &listen, &seeds][..], &SETS].concat();
        Server::start_uncounted_without(&left_out, binary, &sets)
    };
    let nodes = names.iter().zip(&meshes).map(start).collect::<Result<Vec<_>>>()?;
    nodes.iter().try_for_each(|node| wait_for_peers(node, names.len() - 1))?;
    Ok(nodes)
}
