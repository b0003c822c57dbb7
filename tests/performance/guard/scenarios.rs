//! The measured scenarios.

use std::path::Path;

use anyhow::Result;
use tickwire_proto::v1 as pb;

use crate::{
    callgrind::Count,
    cluster, day, market,
    publisher::{Body, GrpcPublisher, HttpPublisher, SYMBOLS, quote, symbol, trade},
    server::Server,
    socket::{Events, Format, Http, Socket},
    windows,
};

/// A kind of work with a budget.
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    /// A description of one piece.
    pub(crate) what: &'static str,
    method: Method,
}

/// How the cost of a piece is separated from the costs of startup and preparation.
enum Method {
    /// A server runs twice, with little work and with more.
    Difference {
        sets: &'static [&'static str],
        /// The amount of work in each of the two runs. The first run also does some work, so that one-time costs are in both.
        amounts: [usize; 2],
        /// The number of pieces in one unit of the amount.
        pieces: usize,
        work: fn(&Server, usize) -> Result<()>,
    },
    /// The function starts its servers, and counts only while they work: see [`windows`].
    Windows(fn(&Path) -> Result<Count>),
    /// The same, but no other scenario runs meanwhile: these servers need all cores, and longer windows count more timers.
    WindowsAlone(fn(&Path) -> Result<Count>),
}

/// The number of sockets in a fan-out. With so many, publishing an update costs little compared with its deliveries.
const SOCKETS: usize = 300;
/// The number of updates in one batch. A socket gets them in one write.
const BURST: usize = 16;
/// The number of sockets in the market scenario, and the number of symbols that each one subscribes to.
const FOLLOWERS: usize = 100;
const FOLLOWED: usize = 10;
/// The number of quotes in a batch.
pub(crate) const BATCH: usize = 500;
/// The payload of a message in a room.
pub(crate) const CHAT_MESSAGE: &str =
    r#"{"body":"a message of ordinary length, such as people write to one another all day"}"#;

pub(crate) const ALL: &[Scenario] = &[
    Scenario {
        name: "delivery",
        what: "an update to one of 300 sockets of a symbol, V2, one update at a time",
        method: Method::Difference {
            sets: &[],
            amounts: [4, 54],
            pieces: SOCKETS,
            work: |server, rounds| fan_out(server, Format::V2, rounds, 1),
        },
    },
    Scenario {
        name: "delivery_burst",
        what: "an update to one of 300 sockets of a symbol, V2, 16 updates in one batch",
        method: Method::Difference {
            sets: &[],
            amounts: [1, 8],
            pieces: SOCKETS * BURST,
            work: |server, rounds| fan_out(server, Format::V2, rounds, BURST),
        },
    },
    Scenario {
        name: "delivery_v1",
        what: "as delivery, V1",
        method: Method::Difference {
            sets: &[],
            amounts: [4, 54],
            pieces: SOCKETS,
            work: |server, rounds| fan_out(server, Format::V1, rounds, 1),
        },
    },
    Scenario {
        name: "delivery_deflate",
        what: "as delivery, with permessage-deflate",
        method: Method::Difference {
            sets: &[r#"socket=[{"path":"/socket","compress":true}]"#],
            amounts: [4, 54],
            pieces: SOCKETS,
            work: |server, rounds| fan_out(server, Format::Deflate, rounds, 1),
        },
    },
    Scenario {
        name: "delivery_spread",
        what: "an update to one of 100 sockets with 10 of 500 symbols each, V2, each symbol once in a batch",
        method: Method::Difference {
            // With several shards, a worker may or may not wake up between their publications.
            sets: &["market.shards=1"],
            amounts: [2, 14],
            pieces: FOLLOWERS * FOLLOWED,
            work: spread,
        },
    },
    Scenario {
        name: "delivery_sse",
        what: "an update to one of 100 event streams of a symbol",
        method: Method::Difference { sets: &[], amounts: [4, 34], pieces: FOLLOWERS, work: event_streams },
    },
    Scenario {
        name: "delivery_room",
        what: "a message of one socket to one of 99 others in a room",
        method: Method::Difference { sets: &[], amounts: [4, 44], pieces: FOLLOWERS - 1, work: room },
    },
    Scenario {
        name: "heartbeat",
        what: "a client's heartbeat and its reply",
        method: Method::Difference { sets: &[], amounts: [100, 1_100], pieces: 1, work: heartbeats },
    },
    Scenario {
        name: "connect_join",
        what: "a connection: accepted, upgraded, joined to a symbol that has a value",
        method: Method::Difference {
            sets: &[],
            amounts: [20, 220],
            pieces: 1,
            work: |server, count| connect(server, count, true),
        },
    },
    Scenario {
        name: "connect_join_close",
        what: "the same, and closed by its client before the next one",
        method: Method::Difference {
            sets: &[],
            amounts: [20, 220],
            pieces: 1,
            work: |server, count| connect(server, count, false),
        },
    },
    Scenario {
        name: "join",
        what: "one more join on an open socket",
        method: Method::Difference { sets: &[], amounts: [50, 450], pieces: 1, work: joins },
    },
    Scenario {
        name: "quote_json",
        what: "a quote in an array of 500 over HTTP; nobody follows",
        method: Method::Difference {
            sets: &[],
            amounts: [4, 24],
            pieces: BATCH,
            work: |server, batches| post(server, Body::Json, batches),
        },
    },
    Scenario {
        name: "quote_ndjson",
        what: "a quote in 500 lines of NDJSON over HTTP; nobody follows",
        method: Method::Difference {
            sets: &[],
            amounts: [4, 24],
            pieces: BATCH,
            work: |server, batches| post(server, Body::Ndjson, batches),
        },
    },
    Scenario {
        name: "trade_ndjson",
        what: "as quote_ndjson, a trade with an id",
        method: Method::Difference { sets: &[], amounts: [4, 24], pieces: BATCH, work: post_trades },
    },
    Scenario {
        name: "quote_csv",
        what: "a quote in 500 lines of CSV over HTTP; nobody follows",
        method: Method::Difference {
            sets: &[],
            amounts: [4, 24],
            pieces: BATCH,
            work: |server, batches| post(server, Body::Csv, batches),
        },
    },
    Scenario {
        name: "quote_grpc",
        what: "a quote in a batch of 500 on a stream of PublishAcked; nobody follows",
        method: Method::Difference { sets: &[], amounts: [4, 24], pieces: BATCH, work: stream },
    },
    Scenario {
        name: "quote_single",
        what: "a quote in its own HTTP request, JSON; nobody follows",
        method: Method::Windows(windows::single_quotes),
    },
    Scenario {
        name: "quote_forwarded",
        what: "a quote in an array of 500 over HTTP that another node owns, for both nodes; 10 symbols, nobody follows",
        method: Method::Windows(|binary| cluster::with_retries(binary, windows::forwarded_quotes)),
    },
    Scenario {
        name: "update_between_nodes",
        what: "a quote in an array of 500 at its owner, and its update to a socket at another node; 10 symbols",
        method: Method::Windows(|binary| cluster::with_retries(binary, windows::updates_between_nodes)),
    },
    Scenario {
        name: "market",
        what: "a quote in an array of 100 over HTTP, and its update to 3 of 30 sockets; 500 symbols, without bars and timers",
        method: Method::Windows(|binary| market::quotes(binary, &["a"])),
    },
    Scenario {
        name: "market_cluster",
        what: "as market, for three nodes with one of these sockets each",
        method: Method::WindowsAlone(|binary| cluster::retry(|| market::quotes(binary, &["a", "b", "c"]))),
    },
    Scenario {
        name: "mqtt_qos0",
        what: "a message with QoS 0 from one device to another, one at a time",
        method: Method::Windows(|binary| windows::device_messages(binary, 0)),
    },
    Scenario {
        name: "mqtt_qos1",
        what: "as mqtt_qos0, with QoS 1 and both acknowledgements",
        method: Method::Windows(|binary| windows::device_messages(binary, 1)),
    },
    Scenario {
        name: "room_message",
        what: "a message in a room, from a socket at one node to a socket at the room's home, for both nodes",
        method: Method::Windows(|binary| cluster::with_retries(binary, windows::room_messages)),
    },
    Scenario {
        name: "delivery_limited",
        what: "4 updates conflated into one, to one of 100 sockets with 40 of 80 symbols each and a max_rate of 1 s",
        method: Method::Windows(day::limited_deliveries),
    },
    Scenario {
        name: "watchlist_row",
        what: "a changed row with 4 fields, under the load of delivery_limited",
        method: Method::Windows(day::changed_rows),
    },
    Scenario {
        name: "quote_saved",
        what: "as quote_ndjson, and the embedded store saves its value and its bars; wake-ups do not count as writes",
        method: Method::WindowsAlone(day::saved_quotes),
    },
    Scenario {
        name: "request_forwarded",
        what: "an HTTP request with 10 quotes that another node owns, for both nodes; nobody follows",
        method: Method::Windows(|binary| cluster::with_retries(binary, day::forwarded_requests)),
    },
    Scenario {
        name: "join_resumed",
        what: "one of a socket's 10 joins with max_rate and 50 missed updates, at a node that follows the symbol, for both nodes",
        method: Method::Windows(|binary| cluster::with_retries(binary, day::resumed_joins)),
    },
];

impl Scenario {
    pub(crate) fn runs_alone(&self) -> bool {
        matches!(self.method, Method::WindowsAlone(_))
    }

    /// Measures the cost of one piece.
    pub(crate) fn cost(&self, binary: &Path) -> Result<Count> {
        match self.method {
            Method::Difference { sets, amounts: [some, more], pieces, work } => {
                let run = |amount| {
                    let server = Server::start(binary, sets)?;
                    work(&server, amount)?;
                    server.stop()
                };
                Ok((run(more)? - run(some)?).per(((more - some) * pieces) as f64))
            }
            Method::Windows(measure) | Method::WindowsAlone(measure) => measure(binary),
        }
    }
}

/// Quotes numbered from `from`, each for the next symbol.
pub(crate) fn batch(from: usize, count: usize) -> Vec<pb::Quote> {
    (from..from + count).map(|number| quote(symbol(number), number)).collect()
}

fn open(server: &Server, count: usize, format: Format) -> Result<Vec<Socket>> {
    (0..count).map(|_| Socket::open(server.http, format)).collect()
}

/// In each round, publishes one batch with `updates` of one symbol, and waits until all sockets have received them.
fn fan_out(server: &Server, format: Format, rounds: usize, updates: usize) -> Result<()> {
    let mut publisher = HttpPublisher::connect(server)?;
    // The first quote of a symbol also changes its status.
    publisher.publish(Body::Ndjson, &batch(0, 1))?;
    let mut sockets = open(server, SOCKETS, format)?;
    for socket in &mut sockets {
        socket.join("ticker:SYM000")?;
    }
    for round in 0..rounds {
        let quotes: Vec<_> = (0..updates).map(|number| quote(symbol(0), 1 + round * updates + number)).collect();
        publisher.publish(Body::Ndjson, &quotes)?;
        sockets.iter_mut().try_for_each(|socket| socket.deliveries("update", updates))?;
    }
    Ok(())
}

/// In each round, publishes one quote of every symbol.
fn spread(server: &Server, rounds: usize) -> Result<()> {
    let mut publisher = HttpPublisher::connect(server)?;
    publisher.publish(Body::Ndjson, &batch(0, SYMBOLS))?;
    let mut sockets = open(server, FOLLOWERS, Format::V2)?;
    for (index, socket) in sockets.iter_mut().enumerate() {
        (0..FOLLOWED).try_for_each(|place| socket.join(&format!("ticker:{}", symbol(index * FOLLOWED + place))))?;
    }
    for round in 0..rounds {
        publisher.publish(Body::Ndjson, &batch((round + 1) * SYMBOLS, SYMBOLS))?;
        sockets.iter_mut().try_for_each(|socket| socket.deliveries("update", FOLLOWED))?;
    }
    Ok(())
}

fn event_streams(server: &Server, rounds: usize) -> Result<()> {
    let mut publisher = HttpPublisher::connect(server)?;
    publisher.publish(Body::Ndjson, &[quote(symbol(0), 0)])?;
    let streams: Result<Vec<_>> = (0..FOLLOWERS).map(|_| Events::open(server.http, "ticker:SYM000")).collect();
    let mut streams = streams?;
    for round in 0..rounds {
        publisher.publish(Body::Ndjson, &[quote(symbol(0), round + 1)])?;
        streams.iter_mut().try_for_each(|stream| stream.deliveries("update", 1))?;
    }
    Ok(())
}

/// In each round, one member sends a broadcast.
fn room(server: &Server, rounds: usize) -> Result<()> {
    let mut sockets = open(server, FOLLOWERS, Format::V2)?;
    for socket in &mut sockets {
        socket.join("room:guard")?;
    }
    let (first, others) = sockets.split_first_mut().expect("there are several sockets");
    for _ in 0..rounds {
        first.ask("room:guard", "shout", CHAT_MESSAGE)?;
        others.iter_mut().try_for_each(|socket| socket.deliveries("shout", 1))?;
    }
    Ok(())
}

fn heartbeats(server: &Server, count: usize) -> Result<()> {
    let mut socket = Socket::open(server.http, Format::V2)?;
    (0..count).try_for_each(|_| socket.ask("phoenix", "heartbeat", "{}"))
}

fn connect(server: &Server, count: usize, keep: bool) -> Result<()> {
    HttpPublisher::connect(server)?.publish(Body::Ndjson, &batch(0, SYMBOLS))?;
    let mut kept = Vec::new();
    for index in 0..count {
        let mut socket = Socket::open(server.http, Format::V2)?;
        socket.join(&format!("ticker:{}", symbol(index % 10)))?;
        if keep {
            kept.push(socket);
        }
    }
    // When this small request is answered, the server has also finished the work that the last connections left behind.
    let mut http = Http::connect(server.http)?;
    http.send(b"GET /v1/quotes/SYM000 HTTP/1.1\r\nhost: guard\r\n\r\n")?;
    http.head()?;
    Ok(())
}

fn joins(server: &Server, count: usize) -> Result<()> {
    HttpPublisher::connect(server)?.publish(Body::Ndjson, &batch(0, SYMBOLS))?;
    let mut socket = Socket::open(server.http, Format::V2)?;
    (0..count).try_for_each(|index| socket.join(&format!("ticker:{}", symbol(index))))?;

    // The socket outlives the server. Otherwise the end of its joins would count only if it came before the exit.
    std::mem::forget(socket);
    Ok(())
}

fn post(server: &Server, body: Body, batches: usize) -> Result<()> {
    let mut publisher = HttpPublisher::connect(server)?;
    (0..batches).try_for_each(|index| publisher.publish(body, &batch(index * BATCH, BATCH)))
}

fn post_trades(server: &Server, batches: usize) -> Result<()> {
    let mut publisher = HttpPublisher::connect(server)?;
    (0..batches).try_for_each(|index| {
        let trades: Vec<_> = (index * BATCH..(index + 1) * BATCH).map(|number| trade(symbol(number), number)).collect();
        publisher.publish(Body::Ndjson, &trades)
    })
}

fn stream(server: &Server, batches: usize) -> Result<()> {
    let mut publisher = GrpcPublisher::connect(server)?;
    (0..batches).try_for_each(|index| publisher.publish(batch(index * BATCH, BATCH)))
}
