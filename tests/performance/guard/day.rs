//! The main costs of `make bench NAME=day`. A node does much of this work on timers, so each step waits until its work is complete.

use std::{path::Path, time::Duration};

use anyhow::{Result, ensure};
use serde_json::json;

use crate::{
    callgrind::Count,
    cluster::Cluster,
    publisher::{Body, HttpPublisher, SYMBOLS, symbol},
    scenarios::batch,
    server::Server,
    socket::{Format, Socket},
    windows::{Window, cheapest, quotes_of},
};

const ROWS: usize = 40;
const CONFLATED: usize = 4;

pub(crate) fn limited_deliveries(binary: &Path) -> Result<Count> {
    let join = |socket: &mut Socket, symbols: &[&String]| {
        symbols.iter().try_for_each(|symbol| socket.join_ticker(symbol, &json!({"max_rate": "1s"})).map(drop))
    };
    screens(binary, join, |socket| socket.conflated_updates(CONFLATED * ROWS))
}

pub(crate) fn changed_rows(binary: &Path) -> Result<Count> {
    let join = |socket: &mut Socket, symbols: &[&String]| {
        let parameters = json!({"symbols": symbols, "fields": ["seq", "bid", "ask", "ts"], "max_rate": "1s"});
        socket.ask("$watchlist:1", "phx_join", &parameters.to_string())?;
        socket.rows(CONFLATED * ROWS)
    };
    screens(binary, join, |socket| socket.rows(CONFLATED * ROWS))
}

/// The cost of one changed row on one screen.
fn screens(
    binary: &Path,
    join: impl Fn(&mut Socket, &[&String]) -> Result<()>,
    read: impl Fn(&mut Socket) -> Result<()>,
) -> Result<Count> {
    const SOCKETS: usize = 100;
    // With one shard, the worker receives a batch at once, so no timer divides it.
    let mut server = Server::start_uncounted(binary, &["market.shards=1"])?;
    let symbols: Vec<_> = (0..2 * ROWS).map(symbol).collect();
    let mut publisher = HttpPublisher::connect(&server)?;
    let mut publish = |number| publisher.publish(Body::Ndjson, &quotes_of(&symbols, CONFLATED * symbols.len(), number));
    publish(0)?;
    let mut sockets = Vec::new();
    for first in 0..SOCKETS {
        let mut socket = Socket::open(server.http, Format::V2)?;
        join(&mut socket, &symbols.iter().cycle().skip(first).take(ROWS).collect::<Vec<_>>())?;
        sockets.push(socket);
    }
    cheapest(&mut [&mut server], Window { steps: 3, pieces_per_step: SOCKETS * ROWS }, |step| {
        publish(step + 1)?;
        sockets.iter_mut().try_for_each(&read)
    })
}

pub(crate) fn saved_quotes(binary: &Path) -> Result<Count> {
    /// Longer than the intervals in which a node saves values and bars.
    const SAVED_AFTER: Duration = Duration::from_millis(1_500);
    let folder = tempfile::tempdir()?;
    let path = format!("store.path={}", folder.path().display());
    let mut server = Server::start_uncounted(binary, &["store.kind=embedded", "store.load_timeout=1m", &path])?;
    let threads = server.threads();
    let mut publisher = HttpPublisher::connect(&server)?;
    let cost = cheapest(&mut [&mut server], Window { steps: 1, pieces_per_step: SYMBOLS }, |step| {
        publisher.publish(Body::Ndjson, &batch(step * SYMBOLS, SYMBOLS))?;
        threads.wait_until_idle_for(SAVED_AFTER)
    })?;

    // Timers wake threads about 20 times a second, and a window lasts ten times as long on a busy machine.
    Ok(Count { writes: cost.data_writes, ..cost })
}

pub(crate) fn forwarded_requests(cluster: &mut Cluster) -> Result<Count> {
    const QUOTES: usize = 10;
    let Cluster { owner, other, symbols, .. } = cluster;
    let mut publisher = HttpPublisher::connect(other)?;
    let mut publish = |number| publisher.publish(Body::Ndjson, &quotes_of(symbols, QUOTES, number));
    publish(0)?;
    let cost = cheapest(&mut [owner, other], Window { steps: 150, pieces_per_step: 1 }, |step| publish(step + 1))?;
    cluster.check_owner()?;
    Ok(cost)
}

pub(crate) fn resumed_joins(cluster: &mut Cluster) -> Result<Count> {
    const MISSED: usize = 50;
    let Cluster { owner, other, symbols, .. } = cluster;
    let address = other.http;
    let open = || Socket::open(address, Format::V2).map(Socket::skipping_status);
    let mut publisher = HttpPublisher::connect(owner)?;
    let quotes = MISSED * symbols.len();
    publisher.publish(Body::Ndjson, &quotes_of(symbols, quotes, 0))?;
    // As in a reconnect storm, the node already follows the symbols for another client.
    let mut follower = open()?;
    let mut joins = Vec::new();
    for symbol in symbols.iter() {
        let reply = follower.join_ticker(symbol, &json!({}))?;
        joins.push((symbol, json!({"max_rate": "1s", "since": {"epoch": reply["epoch"], "seq": reply["seq"]}})));
    }
    publisher.publish(Body::Ndjson, &quotes_of(symbols, quotes, 1))?;
    follower.deliveries("update", quotes)?;
    let cost = cheapest(&mut [owner, other], Window { steps: 30, pieces_per_step: joins.len() }, |_| {
        let mut socket = open()?;
        for (symbol, parameters) in &joins {
            let reply = socket.join_ticker(symbol, parameters)?;
            ensure!(reply["missed"][0]["n"] == MISSED, "expected one update in place of {MISSED}, got {reply}");
        }
        Ok(())
    })?;
    cluster.check_owner()?;
    Ok(cost)
}
