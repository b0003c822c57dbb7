//! Measures a cluster: quotes are published at one node and read at all nodes.

use std::sync::Arc;

use futures_util::future::join_all;

use crate::{
    BenchError,
    adapter::Layout,
    machine,
    owned::OwnedSymbols,
    probe::Probe,
    reader::Plan,
    report::{Mesh, MeshNode, Report, Server},
    run::{Load, Rate, RunningPublishers, SETTLE_TIME, ServerSamples, Target, observe},
    socket_pool::SocketPool,
    summary::{ReaderTotals, delivered, ingest, setup},
};

/// Publishes at one node of a cluster, and reads all symbols there and at the other nodes, with `load.sockets` sockets at each. With
/// `owned`, only symbols that the first node owns are published. Then each update takes a single link.
///
/// # Errors
/// The same as for [`run`](crate::run()), for any of the nodes.
pub async fn mesh(from: &Target, to: &[Target], load: &Load, owned: bool) -> Result<Report, BenchError> {
    load.check()?;
    if !load.joins().is_multiple_of(load.symbols) || load.sockets == 0 || !matches!(load.rate, Rate::PerSecond(_)) {
        return Err(BenchError::Option(format!(
            "{} sockets cannot share {} symbols evenly; each update must arrive once at every node",
            load.sockets, load.symbols
        )));
    }
    if let Some(cpu) = load.cpu {
        machine::pin_to_core(cpu)?;
    }
    let mut nodes: Vec<Target> = std::iter::once(from).chain(to).cloned().collect();
    if owned {
        let Some(admin) = &from.admin else {
            return Err(BenchError::Option("--owned needs the admin port of the first node".to_owned()));
        };
        let numbers =
            Arc::new(OwnedSymbols::find(admin.trim_end_matches('/'), from.key.as_deref(), load.symbols).await?);
        for node in &mut nodes {
            node.adapter = Arc::new(numbers.at(node.adapter.clone()));
        }
    }
    let probes = nodes.iter().map(|node| Probe::new(node.pid, node.adapter.address(), node.admin.as_deref()));
    let probes = probes.collect::<Result<Vec<_>, _>>()?;
    let mut socket_pools = Vec::new();
    for (node, probe) in nodes.iter().zip(&probes) {
        let layout = Layout { symbols: load.symbols, topics_per_socket: load.topics_per_socket };
        let plan = Plan {
            adapter: node.adapter.clone(),
            other_nodes: Vec::new(),
            layout,
            sockets: load.sockets,
            slow_every: 0,
        };
        socket_pools.push(SocketPool::open(&plan, load.readers, load.cpu, probe).await?);
    }
    tokio::time::sleep(SETTLE_TIME).await;

    let controls: Vec<_> = socket_pools.iter().map(SocketPool::control).collect();
    let running = RunningPublishers::begin(&nodes[0], load, &controls)?;
    let measurements = nodes.iter().zip(&probes).zip(&controls);
    let measurements = measurements.map(|((node, probe), control)| observe(node, load, probe, control, running.start));
    let samples = join_all(measurements).await;
    let publishing = running.finish(load)?;

    let mut results = Vec::new();
    for socket_pool in socket_pools {
        results.push(socket_pool.finish()?);
    }
    let elsewhere = results.split_off(1).into_iter().flatten().collect();
    let here = results.into_iter().flatten().collect();
    let all = Load { sockets: load.sockets * to.len(), ..load.clone() };
    let here = delivered(load, ReaderTotals::new(load, here), publishing.as_ref());
    let elsewhere = delivered(&all, ReaderTotals::new(&all, elsewhere), publishing.as_ref());
    let difference = |at: fn(&crate::Percentiles) -> u64| {
        at(&elsewhere.latency).cast_signed().saturating_sub(at(&here.latency).cast_signed())
    };
    let mesh = Mesh {
        more_p50_us: difference(|latency| latency.p50_us),
        more_p99_us: difference(|latency| latency.p99_us),
        nodes: nodes.iter().zip(&probes).zip(&samples).map(node).collect(),
        owned,
        here,
    };
    Ok(Report {
        setup: setup(load),
        opening: None,
        storm: None,
        ingest: publishing.map(|publishing| ingest(publishing.published)),
        server: total_resources(load, &samples, elsewhere.per_second),
        delivered: Some(elsewhere),
        slow: None,
        mesh: Some(mesh),
    })
}

fn node(((node, probe), samples): ((&Target, &Probe), &ServerSamples)) -> MeshNode {
    MeshNode {
        address: node.adapter.address().to_string(),
        pid: probe.pid(),
        cpu_seconds: samples.end.cpu_since(&samples.start),
    }
}

/// The resources of all nodes together. `per_second` is the number of updates that arrived at the other nodes.
fn total_resources(load: &Load, samples: &[ServerSamples], per_second: f64) -> Server {
    let cpu: Option<f64> = samples.iter().map(|node| node.end.cpu_since(&node.start)).sum();
    let seconds = load.measured().as_secs_f64();
    Server {
        cores: cpu.map(|cpu| cpu / seconds),
        cpu_seconds: cpu,
        deliveries_per_cpu_second: cpu.filter(|cpu| *cpu > 0.0).map(|cpu| per_second * seconds / cpu),
        ..Server::default()
    }
}
