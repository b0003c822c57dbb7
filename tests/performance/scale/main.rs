//! Predicts the behaviour of clusters with 3 to 200 nodes: `make bench NAME=scale` and `NAME=scale-report`.
//!
//! `measure` starts real clusters on this machine and writes the results to a file. `page` fits the parameters of a model to these results, checks
//! the model against other measured clusters, predicts larger clusters, and writes report.md. The model runs the real market and
//! publish/subscribe code of each node in virtual time, on simulated machines and links with the measured costs.
#![allow(clippy::unwrap_used, clippy::panic, clippy::print_stdout, reason = "a tool for a terminal")]

mod costs;
mod datagrams;
mod forecast;
mod load;
mod machine;
mod measured;
mod membership;
mod node;
mod page;
mod real;
mod scenarios;
mod world;

use std::{env, fs, path::Path, thread, time::Instant};

use costs::Costs;
use datagrams::DatagramSizes;
use futures_util::future::join_all;
use measured::{Measured, Runs};
use real::Rates;
use tickwire_tests::cluster::Cluster as Nodes;

const USAGE: &str =
    "usage: scale measure MEASURED.toml | scale datagrams MEASURED.toml | scale page MEASURED.toml FOLDER";

fn main() {
    let arguments: Vec<_> = env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["measure", file] => measure(Path::new(file)),
        ["datagrams", file] => measure_datagrams(Path::new(file)),
        ["page", file, directory] => page(Path::new(file), Path::new(directory)),
        _ => panic!("{USAGE}"),
    }
}

/// The number of processes of each cluster, and whether it is only used to check the model.
const CLUSTERS: [(usize, bool); 5] = [(2, false), (6, false), (12, false), (3, true), (20, true)];

/// How often each value is measured. The clusters take turns, so that changes of the machine's load affect all of them.
const ROUNDS: usize = 7;

fn measure(file: &Path) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mut measured = runtime.block_on(Box::pin(observe()));
    fs::write(file, toml::to_string(&measured).unwrap()).unwrap();
    // These clusters can run at the same time: each has its own network, and they are nearly idle.
    thread::scope(|scope| {
        for cluster in measured.clusters.iter_mut().filter(|cluster| cluster.is_check) {
            scope.spawn(|| cluster.healed_ms = real::heal_ms(cluster.processes));
        }
    });
    fs::write(file, toml::to_string(&measured).unwrap()).unwrap();
}

/// The numbers of nodes for which the gossip datagrams are measured.
const GOSSIPING: [usize; 4] = [10, 50, 100, 200];

/// Measures only the gossip datagrams, and keeps the other values of the file.
fn measure_datagrams(file: &Path) {
    let mut measured: Measured = toml::from_str(&fs::read_to_string(file).unwrap()).unwrap();
    measured.datagrams = tokio::runtime::Runtime::new().unwrap().block_on(observe_datagrams());
    fs::write(file, toml::to_string(&measured).unwrap()).unwrap();
}

async fn observe_datagrams() -> Vec<DatagramSizes> {
    let mut sizes = Vec::new();
    for nodes in GOSSIPING {
        sizes.push(datagrams::measure(nodes).await);
    }
    sizes
}

async fn observe() -> Measured {
    let mut clusters = Vec::new();
    for (processes, is_check) in CLUSTERS {
        println!("{processes} processes start");
        clusters.push((real::start(processes).await, is_check));
    }
    let idle = join_all(clusters.iter().map(|(cluster, _)| real::idle(cluster))).await;
    let (began, busy) = (Instant::now(), real::machine_cpu_us() - real::ours_us(&clusters));
    let mut runs = vec![Runs::default(); clusters.len()];
    for round in 1..=ROUNDS {
        for (((cluster, _), idle), runs) in clusters.iter_mut().zip(&idle).zip(&mut runs) {
            println!("round {round} of {ROUNDS}: {} processes", cluster.nodes.len());
            runs.loads.push(real::loaded(cluster, idle, 200, 1).await);
            // These values vary less and take as long to measure.
            if round % 2 == 1 {
                runs.churns.push(real::churn(cluster, idle).await);
                runs.changes.push(real::change(cluster).await);
            }
        }
    }
    // This must be the last measurement: it creates symbols, whose history is transferred to every node that joins later.
    for _ in 0..3 {
        runs[0].batches.push(real::loaded(&clusters[0].0, &idle[0], 20_000, 100).await);
    }
    let busy = real::machine_cpu_us() - real::ours_us(&clusters) - busy;
    let typical = |((cluster, is_check), (idle, runs)): (&(Nodes, bool), (Rates, Runs))| {
        runs.typical(cluster.nodes.len(), *is_check, idle)
    };
    Measured {
        cores: std::thread::available_parallelism().unwrap().get(),
        cores_of_others: busy / began.elapsed().as_secs_f64() / 1e6,
        datagrams: observe_datagrams().await,
        clusters: clusters.iter().zip(idle.into_iter().zip(runs)).map(typical).collect(),
    }
}

fn page(file: &Path, directory: &Path) {
    let measured: Measured = toml::from_str(&fs::read_to_string(file).unwrap()).unwrap();
    let costs = Costs::of(&measured);
    let checks = forecast::checks(&costs, &measured);
    let sizes = forecast::sizes(&costs);
    page::write(directory, &measured, &costs, &checks, &sizes);
}
