//! `tickwire bench mesh`

use tickwire_bench::{Rate, Traffic, Via};
use tickwire_client::Options;

use super::{Measure, Ports, ScenarioLoad, failure};
use crate::{
    failure::{Failure, Outcome},
    remote,
};

const FROM_HELP: &str =
    "The address of the node where quotes are published. By default, that of --config or 127.0.0.1:4000";

#[derive(Debug, clap::Args)]
#[command(mut_arg("url", |arg| arg.long("from").visible_alias("url").help(FROM_HELP)))]
pub(super) struct Args {
    #[command(flatten)]
    ports: Ports,
    /// The URL of the socket of another node; may be given several times
    #[arg(long, value_name = "URL", required = true, value_parser = remote::parse_socket_url)]
    to: Vec<Options>,
    /// The process ids of the nodes, --from first. By default, the processes that listen at the sockets
    #[arg(long)]
    pid: Vec<u32>,
    /// Number of symbols to publish. The sockets of each node share them
    #[arg(long, value_name = "N", default_value_t = 500)]
    symbols: usize,
    /// Number of sockets to open at each node
    #[arg(long, value_name = "N", default_value_t = 10)]
    sockets: usize,
    /// Quotes per second, for all symbols together
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    rate: u64,
    /// Publish only symbols that the node at --from owns
    #[arg(long)]
    owned: bool,
    #[command(flatten)]
    measure: Measure,
}

/// Quotes are published at one node of a cluster and read at all nodes.
pub(super) fn mesh_load(sockets: usize, symbols: usize, rate: u64) -> ScenarioLoad {
    let topics_per_socket = (symbols / sockets.max(1)).max(1);
    ScenarioLoad { scenario: "mesh", sockets, symbols, topics_per_socket, rate: Rate::PerSecond(rate) }
}

pub(super) async fn run(args: Args) -> Outcome {
    let Args { ports, to, pid, symbols, sockets, rate, owned, measure } = args;
    if !pid.is_empty() && pid.len() != to.len() + 1 {
        return Err(Failure::usage(format!(
            "--pid is given {} times, expected {}, one for each node",
            pid.len(),
            to.len() + 1
        )));
    }
    let nodes = ports.targets(to, Via::Grpc, &Traffic::default()).await?.into_iter().enumerate();
    let nodes: Vec<_> = nodes.map(|(place, node)| node.pid(pid.get(place).copied())).collect();
    let load = mesh_load(sockets, symbols, rate).with(&measure);
    super::warn_of_debug_build();
    let report = Box::pin(tickwire_bench::mesh(&nodes[0], &nodes[1..], &load, owned)).await.map_err(failure)?;
    super::print_report(&report, &load, &measure)
}
