//! Scenarios that are counted in several windows of one run.
//!
//! The start of a cluster costs another amount each time, so the difference of two runs would not repeat. The timers of a node also add
//! instructions for each second, and more seconds pass on a busy machine. Both only ever add, so the cheapest window is the result.

use std::{net::SocketAddr, path::Path, thread};

use anyhow::Result;
use tickwire_proto::v1 as pb;
use tickwire_tests::cluster::free_port;

use crate::{
    callgrind::Count,
    cluster::Cluster,
    device::{Device, KEY},
    publisher::{Body, HttpPublisher, SYMBOLS, quote},
    scenarios::{BATCH, CHAT_MESSAGE, batch},
    server::Server,
    socket::{Format, Socket},
};

const WINDOWS: usize = 4;

/// The work in a window. A step is one request, and a piece is one of its quotes or messages.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Window {
    pub(crate) steps: usize,
    pub(crate) pieces_per_step: usize,
}

const ONE_BY_ONE: Window = Window { steps: 300, pieces_per_step: 1 };
/// The nodes wait up to a second for each dump. In a shorter window, their timers in that time would be a tenth of the cost.
const BATCHES: Window = Window { steps: 16, pieces_per_step: BATCH };

pub(crate) fn single_quotes(binary: &Path) -> Result<Count> {
    let mut server = Server::start_uncounted(binary, &[])?;
    let mut publisher = HttpPublisher::connect(&server)?;
    publisher.publish(Body::Json, &batch(0, SYMBOLS))?;
    cheapest(&mut [&mut server], ONE_BY_ONE, |step| publisher.publish(Body::Json, &batch(SYMBOLS + step, 1)))
}

pub(crate) fn forwarded_quotes(cluster: &mut Cluster) -> Result<Count> {
    let Cluster { owner, other, symbols, .. } = cluster;
    let mut publisher = HttpPublisher::connect(other)?;
    publisher.publish(Body::Json, &batch_of(symbols, 0))?;
    let cost =
        cheapest(&mut [owner, other], BATCHES, |step| publisher.publish(Body::Json, &batch_of(symbols, step + 1)))?;
    cluster.check_owner()?;
    Ok(cost)
}

pub(crate) fn updates_between_nodes(cluster: &mut Cluster) -> Result<Count> {
    let Cluster { owner, other, symbols, .. } = cluster;
    let mut publisher = HttpPublisher::connect(owner)?;
    publisher.publish(Body::Json, &batch_of(symbols, 0))?;
    let mut socket = Socket::open(other.http, Format::V2)?.skipping_status();
    symbols.iter().try_for_each(|symbol| socket.join(&format!("ticker:{symbol}")))?;
    let cost = cheapest(&mut [owner, other], BATCHES, |step| {
        publisher.publish(Body::Json, &batch_of(symbols, step + 1))?;
        socket.deliveries("update", BATCH)
    })?;
    cluster.check_owner()?;
    Ok(cost)
}

pub(crate) fn device_messages(binary: &Path, qos: u8) -> Result<Count> {
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    let listen = format!("listen.mqtt={address}");
    let key = format!(r#"auth.key=[{{"name":"guard","secret":"{KEY}","scopes":["publish"]}}]"#);
    let mut server = Server::start_uncounted(binary, &[&listen, &key])?;
    let mut subscriber = Device::connect(address, "display", qos)?;
    subscriber.subscribe()?;
    let mut sensor = Device::connect(address, "sensor", qos)?;
    cheapest(&mut [&mut server], ONE_BY_ONE, |_| sensor.send_reading(&mut subscriber))
}

pub(crate) fn room_messages(cluster: &mut Cluster) -> Result<Count> {
    let Cluster { owner, other, room, .. } = cluster;
    let mut reader = Socket::open(owner.http, Format::V2)?;
    reader.join(room)?;
    let mut writer = Socket::open(other.http, Format::V2)?;
    writer.join(room)?;
    cheapest(&mut [owner, other], ONE_BY_ONE, |_| {
        writer.ask(room, "shout", CHAT_MESSAGE)?;
        reader.deliveries("shout", 1)
    })
}

fn batch_of(symbols: &[String], number: usize) -> Vec<pb::Quote> {
    quotes_of(symbols, BATCH, number)
}

/// The batch with this number, among batches of this size. Its quotes take turns among the symbols.
pub(crate) fn quotes_of(symbols: &[String], size: usize, number: usize) -> Vec<pb::Quote> {
    symbols.iter().cycle().zip(number * size..(number + 1) * size).map(|(name, at)| quote(name.clone(), at)).collect()
}

/// The cost of one piece for all servers together. `step` gets the numbers from 0 on.
pub(crate) fn cheapest(
    servers: &mut [&mut Server],
    window: Window,
    mut step: impl FnMut(usize) -> Result<()>,
) -> Result<Count> {
    servers.iter().try_for_each(|server| server.begin_counting())?;
    // The first step is slow, because valgrind translates its code.
    step(0)?;
    dump(servers)?;
    let most = f64::INFINITY;
    let mut lowest = Count { instructions: most, writes: most, data_writes: most, allocations: most };
    for index in 0..WINDOWS {
        let first = 1 + index * window.steps;
        (first..first + window.steps).try_for_each(&mut step)?;
        lowest = lowest.lowest(dump(servers)?);
    }
    Ok(lowest.per((window.steps * window.pieces_per_step) as f64))
}

/// All servers dump at once, because their timers count while they wait for each other.
fn dump(servers: &mut [&mut Server]) -> Result<Count> {
    thread::scope(|scope| {
        let dumps: Vec<_> = servers.iter_mut().map(|server| scope.spawn(move || server.dump())).collect();
        dumps.into_iter().try_fold(Count::default(), |sum, dump| Ok(sum + dump.join().expect("a dump does not panic")?))
    })
}
