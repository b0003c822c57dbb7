//! `tickwire init`

mod directory;
mod next_steps;
mod setup;

use std::net::Ipv6Addr;

use self::setup::{Placement, Setup};
use crate::{
    failure::{Failure, Outcome},
    output,
};

/// Write a first configuration, with generated secrets, into the current directory
///
/// The nodes refuse anonymous clients and keep their data on disk. By default, the configuration is for one node on this machine.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire init
  tickwire init --cluster
  tickwire init --compose
  tickwire init --hosts a.example,b.example,c.example --systemd --tls --postgres

The command prints what to run next. If any of its files already exists, it writes nothing.")]
pub(crate) struct Args {
    /// Run three nodes on this machine, with a script that starts them
    #[arg(long)]
    cluster: bool,
    /// Run three nodes in containers, with a Compose file
    #[arg(long, conflicts_with_all = ["hosts", "systemd"])]
    compose: bool,
    /// Run one node on each of these hosts: names or IP addresses, separated by commas
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', value_parser = parse_host)]
    hosts: Vec<String>,
    /// Also write a systemd unit, for this machine or for each of --hosts
    #[arg(long)]
    systemd: bool,
    /// Turn on TLS for clients and between nodes. You add the certificates to secrets/
    #[arg(long)]
    tls: bool,
    /// Keep the data in PostgreSQL, as a production cluster should. You add its URL to secrets/store.url
    #[arg(long)]
    postgres: bool,
    /// The HTTP port of the first node. All other ports are among the next 120
    #[arg(long, default_value_t = setup::DEFAULT_PORT, value_parser = clap::value_parser!(u16).range(1024..=65_415))]
    port: u16,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let setup = Setup {
        placement: args.placement()?,
        has_unit: args.systemd,
        has_tls: args.tls,
        has_postgres: args.postgres,
        port: args.port,
        program: program(),
    };
    let names = directory::write(&setup)?;
    output::print_info(format_args!("Created {}. Run these commands next, in this directory:", names.join(", ")));
    output::print(next_steps::text(&setup))
}

impl Args {
    fn placement(&self) -> Result<Placement, Failure> {
        let mut seen = std::collections::HashSet::new();
        if let Some(host) = self.hosts.iter().find(|host| !seen.insert(*host)) {
            return Err(Failure::usage(format!(
                "--hosts lists {host} twice; for several nodes on one machine, use --cluster instead"
            )));
        }
        match self {
            Self { hosts, .. } if !hosts.is_empty() => Ok(Placement::Hosts(hosts.clone())),
            Self { compose: true, .. } => Ok(Placement::Compose),
            Self { cluster: true, systemd: true, .. } => Err(Failure::usage(
                "the systemd unit runs one node per host; name the hosts, for example --hosts 10.0.0.5,10.0.0.6,10.0.0.7",
            )),
            Self { cluster: true, .. } => Ok(Placement::LocalCluster),
            _ => Ok(Placement::LocalNode),
        }
    }
}

/// Returns the host as it is written before a port, so an IPv6 address gets brackets.
fn parse_host(text: &str) -> Result<String, String> {
    let text = text.trim();
    if let Ok(address) = text.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        return Ok(format!("[{address}]"));
    }
    if text.starts_with(|first: char| first.is_ascii_alphanumeric()) && is_alphanumeric_or(text, "-_.") {
        return Ok(text.to_ascii_lowercase());
    }
    Err("expected a host name or an IP address without a port, for example 10.0.0.5".to_owned())
}

/// This program as the user called it, since it may not be on the `PATH` yet.
fn program() -> String {
    let called = std::env::args_os().next().and_then(|name| name.into_string().ok());
    shell_word(called.as_deref().unwrap_or("tickwire"))
}

/// Quotes a text if a shell would interpret it.
fn shell_word(text: &str) -> String {
    if is_alphanumeric_or(text, "-_./:") { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

fn is_alphanumeric_or(text: &str, others: &str) -> bool {
    text.chars().all(|character| character.is_ascii_alphanumeric() || others.contains(character))
}
