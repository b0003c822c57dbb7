//! `tickwire bench coap`

#![allow(missing_docs, reason = "clap would print the comments of these types as their help")]

mod load;

use std::{
    fmt::Display,
    net::{SocketAddr, ToSocketAddrs as _},
    path::PathBuf,
    time::Duration,
};

use tickwire_auth::{Grant, Pattern, mint, unix_now};
use tickwire_bench::BenchError;
use tickwire_commands::{
    bench::{hide_tls, refuse_path, refuse_tls, warn_of_debug_build},
    connection::{PublicPort, Remote, Scope},
    failure::{Failure, Outcome},
    output,
    remote::{self, Url},
    token,
};

use self::load::{CommandPort, Cores, Gateway, Traffic};

/// The tokens of the clients must outlast every run.
const TOKEN_TTL: Duration = Duration::from_secs(24 * 3_600);

#[derive(Debug, clap::Subcommand)]
pub enum Scenario {
    /// Send non-confirmable messages from sensors to users who observe, and then through a bare UDP loop
    #[command(after_help = "Examples:
  tickwire bench coap messages
  tickwire bench coap messages --rate 100000 --server-cpu 0 --cpu 1")]
    Messages {
        /// Number of sensors. Each sends to its own user, and must stay below limits.messages_per_second
        #[arg(long, value_name = "N", default_value_t = 100)]
        sensors: usize,
        /// Messages per second, for all sensors together
        #[arg(long, value_name = "N", default_value_t = 50_000)]
        rate: u64,
        /// Run the bench on this CPU core only
        #[arg(long, value_name = "CORE", requires = "server_cpu")]
        cpu: Option<usize>,
        /// Run the loop on this CPU core only
        #[arg(long, value_name = "CORE", requires = "cpu")]
        server_cpu: Option<usize>,
        #[command(flatten)]
        times: Times,
        #[command(flatten)]
        common: Common,
    },
    /// Log devices in and let them observe their commands, to measure the memory per client of a new node
    #[command(after_help = "Examples:
  tickwire bench coap idle --clients 10000")]
    Idle {
        /// Number of devices
        #[arg(long, value_name = "N", default_value_t = 100_000)]
        clients: usize,
        /// How long the devices are idle before the memory is read
        #[arg(long = "for", value_name = "TIME", default_value = "3s", value_parser = remote::parse_time)]
        rest: Duration,
        #[command(flatten)]
        common: Common,
    },
    /// Send commands at --url to devices at --coap, and measure the time until they are acknowledged
    #[command(after_help = "Examples:
  tickwire bench coap commands
  tickwire bench coap commands --url http://127.0.0.1:4010 -c tickwire.toml    through another node")]
    Commands {
        /// Number of devices
        #[arg(long, value_name = "N", default_value_t = 100)]
        devices: usize,
        /// Commands per second, for all devices together. Each waits for the response to the previous one
        #[arg(long, value_name = "N", default_value_t = 200)]
        rate: u64,
        #[command(flatten)]
        times: Times,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(Debug, clap::Args)]
pub struct Times {
    /// How long to measure
    #[arg(long = "for", value_name = "TIME", default_value = "10s", value_parser = remote::parse_time)]
    duration: Duration,
    /// How long to apply the load before the measurement starts
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = remote::parse_time)]
    warm_up: Duration,
}

#[derive(Debug, clap::Args)]
#[command(mut_args(hide_tls))]
pub struct Common {
    /// The address of the server's listen.coap
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:5683")]
    coap: SocketAddr,
    #[command(flatten)]
    node: PublicPort,
    /// The process id of the server, to read its CPU time and memory. By default, the process that listens at --coap
    #[arg(long)]
    pid: Option<u32>,
    /// Sign the tokens of the clients with the secret in this file instead of the configured one
    #[arg(long, value_name = "FILE", conflicts_with = "config")]
    secret_file: Option<PathBuf>,
    /// Print the report as one JSON object
    #[arg(long)]
    json: bool,
}

impl Scenario {
    /// Runs the load. `failure` gives an error of the load generator its exit code.
    pub async fn run(mut self, failure: fn(BenchError) -> Failure) -> Outcome {
        let (Self::Messages { common, .. } | Self::Idle { common, .. } | Self::Commands { common, .. }) = &mut self;
        refuse_tls(&common.node.connection)?;
        common.node.connection.treat_config_as_default();
        let node = common.node.resolve(Scope::Devices)?;

        match &self {
            Self::Messages { sensors, rate, cpu, server_cpu, times, common } => {
                let cores = cpu.zip(*server_cpu).map(|(bench, bare_loop)| Cores { bench, bare_loop });
                let report = common.measure(&node, failure, |gateway| {
                    load::messages(gateway, &times.traffic(*sensors, *rate), cores)
                })?;
                common.print(&report, report.clean())
            }
            Self::Idle { clients, rest, common } => {
                common.print(&common.measure(&node, failure, |gateway| load::idle(gateway, *clients, *rest))?, true)
            }
            Self::Commands { devices, rate, times, common } => {
                let address = http_address(&node.url)?;
                refuse_path(&node).await?;
                let no_key = || Failure::usage("commands need an API key with the scope devices; add --key");
                let key = node.bearer()?.ok_or_else(no_key)?;
                let port = CommandPort { address, key: &key };
                let report = common.measure(&node, failure, |gateway| {
                    load::commands(gateway, port, &times.traffic(*devices, *rate))
                })?;
                common.print(&report, report.clean())
            }
        }
    }
}

impl Times {
    fn traffic(&self, receivers: usize, rate: u64) -> Traffic {
        Traffic { receivers, rate, warm_up: self.warm_up, duration: self.duration }
    }
}

impl Common {
    fn measure<R>(
        &self,
        node: &Remote,
        failure: fn(BenchError) -> Failure,
        scenario: impl FnOnce(&Gateway<'_>) -> Result<R, BenchError>,
    ) -> Result<R, Failure> {
        let jwt = token::secret(self.node.connection.config(), self.secret_file.as_deref(), &node.url)?;
        let to_users = Pattern::parse_strict("user:*").map_err(Failure::usage)?;
        let sign = |user: &str| {
            let publish = Some(vec![to_users.clone()]);
            let grant = Grant { user: user.to_owned(), allow: Vec::new(), publish, ttl: TOKEN_TTL };
            mint(&jwt, &grant, unix_now()).map_err(|error| BenchError::Option(error.to_string()))
        };
        warn_of_debug_build();
        scenario(&Gateway { address: self.coap, pid: self.pid, sign: &sign }).map_err(failure)
    }

    fn print(&self, report: &(impl Display + serde::Serialize), is_clean: bool) -> Outcome {
        if self.json {
            output::print_json(report)?;
        } else {
            output::print(report)?;
        }
        if is_clean { Ok(()) } else { Err(Failure::Reported) }
    }
}

/// The bench has no TLS, and must not send the key in clear text to a port that expects it.
fn http_address(url: &Url) -> Result<SocketAddr, Failure> {
    let origin = url.origin();
    let encrypted = || Failure::usage(format!("{url}: the bench does not support TLS; give an http:// address"));
    let found = origin.strip_prefix("http://").ok_or_else(encrypted)?.to_socket_addrs().ok();
    // A name such as localhost has both kinds of addresses, and nodes listen on IPv4 by default.
    let address = found.and_then(|addresses| addresses.min_by_key(SocketAddr::is_ipv6));
    address.ok_or_else(|| Failure::Unreachable(format!("cannot find the address of {url}")))
}
