//! The commands that lead from the new files to a first quote, as text for a shell. Pure.

use super::{
    setup::{DEFAULT_PORT, Placement, Setup},
    shell_word,
};

const INSTALL_UNIT: &str = "\
# Install and start the service. It expects the binary in /usr/local/bin or /usr/bin.
sudo useradd --system --user-group tickwire
sudo install -D -m 644 -t /etc/tickwire tickwire.toml
sudo install -D -m 600 -o tickwire -t /etc/tickwire/secrets secrets/*
sudo install -m 644 tickwire.service /etc/systemd/system
sudo systemctl enable --now tickwire
";

const ADD_DATABASE_URL: &str = "\
# Before you go on, put the URL of your database into secrets/store.url, for example:
#   postgres://tickwire:PASSWORD@db.example/tickwire?sslmode=verify-full
# See docs/install.md#postgresql.

";

pub(super) fn text(setup: &Setup) -> String {
    let start = match &setup.placement {
        Placement::Hosts(hosts) => on_hosts(setup, hosts),
        _ => start(setup),
    };
    let database = if setup.has_postgres { ADD_DATABASE_URL } else { "" };
    format!("\n{}{database}{start}\n{}", certificates(setup), first_quote(setup))
}

fn certificates(setup: &Setup) -> String {
    if !setup.has_tls {
        return match setup.placement {
            Placement::Hosts(_) => {
                "# TLS is off, so keys and tokens cross the network unencrypted. See docs/install.md#tls.\n\n"
                    .to_owned()
            }
            _ => String::new(),
        };
    }
    let mesh = if setup.is_cluster() { ", mesh.crt, mesh.key, mesh-ca.crt" } else { "" };
    format!(
        "# First add these files to secrets/: tls.crt, tls.key{mesh}.\n\
         # See docs/install.md#tls. If a private CA issued tls.crt, set TICKWIRE_CA to its certificate.\n\n"
    )
}

fn on_hosts(setup: &Setup, hosts: &[String]) -> String {
    let mut text = "# Copy this directory to each host. All hosts use the same files.\n".to_owned();
    for host in hosts {
        text += &format!("scp -rp \"$PWD\" {}\n", shell_word(&format!("{host}:tickwire-setup")));
    }
    if setup.is_cluster() {
        text += &format!(
            "# Allow TCP and UDP port {} between the hosts. If a host has several IP addresses,\n\
             # put its private one into listen.mesh in its copy of tickwire.toml.\n",
            setup.ports(1).mesh
        );
    }
    format!("{text}\n# On each host, in tickwire-setup:\n{}\n# Back on this machine:", start(setup))
}

fn start(setup: &Setup) -> String {
    match setup.placement {
        _ if setup.has_unit => INSTALL_UNIT.to_owned(),
        Placement::LocalCluster => "# Start three nodes. To stop them: kill %./start-nodes\n./start-nodes &\n".to_owned(),
        Placement::Compose => {
            "# Start three nodes. docs/install.md#the-image explains how to build the image.\ndocker compose up --wait\n"
                .to_owned()
        }
        Placement::LocalNode | Placement::Hosts(_) => {
            format!("# Start the node.\n{} serve -c tickwire.toml &\n", setup.program)
        }
    }
}

fn first_quote(setup: &Setup) -> String {
    let tickwire = &setup.program;
    let url = url_flag(setup);
    let publisher = format!("{url} --key-file secrets/publisher.key");
    let expect = match setup.placement {
        Placement::LocalNode | Placement::Hosts(_) => String::new(),
        _ if setup.port == DEFAULT_PORT => " --expect 3".to_owned(),
        _ => format!(" --expect 3 --admin http://127.0.0.1:{}", setup.ports(1).admin),
    };
    format!(
        "\
# Wait until a test quote gets through.
{tickwire} check{publisher}{expect} --within 1m

# Replay the file or directory in RECORDINGS. If you have no recordings, publish one quote instead:
#   {tickwire} publish EURUSD --bid 1.0842 --ask 1.0843{publisher}
{tickwire} replay \"${{RECORDINGS:?}}\" --loop{publisher} 2>data/replay.log &

# Create a client token, and watch a symbol with it.
TOKEN=$({tickwire} token --sub alice --allow 'ticker:*' --secret-file secrets/token.secret)
{tickwire} watch EURUSD{url} --token \"$TOKEN\"
"
    )
}

/// Selects the first node, even if `TICKWIRE_URL` points at another installation.
fn url_flag(setup: &Setup) -> String {
    let host = match &setup.placement {
        Placement::Hosts(hosts) => hosts[0].as_str(),
        // Certificates usually contain names, not addresses.
        _ if setup.has_tls => "localhost",
        _ => "127.0.0.1",
    };
    let scheme = if setup.has_tls { "https" } else { "http" };
    format!(" --url {}", shell_word(&format!("{scheme}://{host}:{}", setup.ports(1).http)))
}
