//! `tickwire serve`: runs one node.

mod allocator;
mod data_directory;
mod ports;

use std::time::Duration;

use tickwire_config::{Config, Sources};
use tickwire_custom::Program;
use tickwire_runtime::{
    layout::Layout,
    part_settings::raise_open_files,
    telemetry::{self, TelemetryError},
};
use tickwire_server::{App, BuildError};
use tokio::runtime::Builder;

use crate::{
    config::{ConfigArgs, describe_sources},
    failure::{Failure, Outcome},
    output,
};

/// Run a node
///
/// It serves sockets, the HTTP API and the web page on one port, gRPC on a second port, and health and metrics on a third. Without a
/// configuration it listens only on loopback, and keeps its data below ~/.local/share/tickwire.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  tickwire serve
  tickwire serve -c tickwire.toml
  tickwire serve --set listen.http=0.0.0.0:8080 --set log.level=debug
  tickwire serve --set 'feed=[{kind=\"simulated\"}]'

SIGTERM and SIGINT drain the node. A second signal stops it at once.
SIGHUP reads the configuration again.")]
pub struct Args {
    #[command(flatten)]
    layers: ConfigArgs,
}

/// How long remaining tasks may take to end after the node has stopped.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs a node until it has drained.
pub fn run(args: Args, program: Program) -> Outcome {
    args.layers.refuse_unused_file()?;
    let (mut config, mut sources) = args.layers.load_for(&program)?;
    match telemetry::init(&config.log, output::stderr_colors()) {
        Err(TelemetryError::Taken) => tracing::warn!("the program has its own logger, so [log] has no effect"),
        started => started.map_err(Failure::usage)?,
    }
    if program.has_custom_code() {
        allocator::check();
    }
    raise_open_files();
    tracing::info!("configuration: {}", describe_sources(&config, &sources));
    for warning in &config.warnings {
        tracing::warn!("{warning}");
    }
    for defect in &config.defects {
        tracing::error!("{defect}");
    }
    let _claim = data_directory::choose(&mut config, &mut sources, &program)?;

    // Sockets have their own threads. The runtime only handles HTTP, gRPC, feeds and timers.
    let io_threads = Layout::of(&config.runtime).io_threads();
    // A single thread has nobody to share its tasks with, and wakes up sooner without the means for that.
    let mut runtime = if io_threads == 1 { Builder::new_current_thread() } else { Builder::new_multi_thread() };
    let runtime = runtime.worker_threads(io_threads).thread_name("runtime").enable_all().build();
    let runtime = runtime.map_err(|error| Failure::Failed(anyhow::Error::from(error).context("start the runtime")))?;
    let outcome = runtime.block_on(Box::pin(serve(config, sources, program)));
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    outcome
}

async fn serve(config: Config, sources: Sources, program: Program) -> Outcome {
    tickwire_pubsub::align_ticks();
    let tls = config.listen.tls.is_some();
    let ports = ports::Ports::of(&config);
    let built = App::build_program(config, program, None).await;
    let app = built.map_err(|error: BuildError| ports.explain(error))?.reloads_from(sources);
    let signals = app.stop_handle().on_signals();
    let page = page(app.addresses().http, tls);
    let run = async {
        let started = app.start_program().await;
        let app = started.map_err(|error| Failure::failed(format!("the program cannot start: {error}")))?;
        output::print_info(format_args!("tickwire {} is at {page}", env!("CARGO_PKG_VERSION")));
        app.run().await.map_err(Failure::failed)
    };
    tokio::select! {
        // The handlers must be installed before the node says that it is ready. Until then, a signal kills it.
        biased;
        Err(error) = signals => Err(Failure::Failed(anyhow::Error::from(error).context("listen for signals"))),
        ended = run => ended,
    }
}

/// The URL of the web page, for a browser on this machine.
fn page(http: std::net::SocketAddr, tls: bool) -> String {
    format!("{}://{}/", if tls { "https" } else { "http" }, with_reachable_ip(http))
}

/// Replaces 0.0.0.0 and [::], to which a browser cannot connect, with a loopback address.
pub(crate) fn with_reachable_ip(mut address: std::net::SocketAddr) -> std::net::SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(match address {
            std::net::SocketAddr::V4(_) => std::net::Ipv4Addr::LOCALHOST.into(),
            std::net::SocketAddr::V6(_) => std::net::Ipv6Addr::LOCALHOST.into(),
        });
    }
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_url_can_be_opened_in_a_browser() {
        for (address, tls, url) in [
            ("127.0.0.1:4000", false, "http://127.0.0.1:4000/"),
            ("0.0.0.0:4000", true, "https://127.0.0.1:4000/"),
            ("[::]:4000", false, "http://[::1]:4000/"),
        ] {
            assert_eq!(page(address.parse().unwrap(), tls), url);
        }
    }
}
