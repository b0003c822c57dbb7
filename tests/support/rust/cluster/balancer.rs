//! HAProxy in front of the nodes, as an operator would set it up.

use std::{
    fmt::Write as _,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, UnixStream},
    process::Child,
};

use super::{Node, node::log_file};
use crate::{command, eventually};

/// The highest number of nodes behind the load balancer.
const SERVERS_MAX: usize = 8;

/// A running HAProxy process.
#[derive(Debug)]
pub struct Balancer {
    control: PathBuf,
    /// The names of the nodes, each at the index of its HAProxy server.
    servers: Vec<Option<String>>,
    _child: Child,
}

impl Balancer {
    /// Starts HAProxy at `address` without any nodes.
    ///
    /// # Panics
    /// If HAProxy is not installed.
    pub async fn start(address: SocketAddr, folder: &Path) -> Self {
        let control = folder.join("haproxy.sock");
        let config = folder.join("haproxy.cfg");
        fs::write(&config, configuration(address, &control)).unwrap();
        let log = log_file(folder, "haproxy");
        let mut command = command("haproxy");
        command.arg("-db").arg("-f").arg(config).process_group(0).stdout(log.try_clone().unwrap()).stderr(log);
        let child = command
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start haproxy: {error}; `make test-tools` installs it"));
        eventually("HAProxy listens", async || TcpStream::connect(address).await.ok()).await;
        Self { control, servers: vec![None; SERVERS_MAX], _child: child }
    }

    /// Adds a node, or updates the address of a node that has moved.
    ///
    /// # Panics
    /// If it already has `SERVERS_MAX` nodes.
    pub async fn add(&mut self, node: &Node) {
        let is = |server: &Option<String>| server.as_deref() == Some(&node.name);
        let index = self.servers.iter().position(is).or_else(|| self.servers.iter().position(Option::is_none));
        let index = index.expect("at most SERVERS_MAX nodes");
        self.servers[index] = Some(node.name.clone());
        let (http, admin) = (node.place.http, node.place.admin);
        self.run_commands(&format!(
            "set server nodes/s{index} addr {} port {}; set server nodes/s{index} check-addr {} port {}; \
             enable health nodes/s{index}; set server nodes/s{index} state ready",
            http.ip(),
            http.port(),
            admin.ip(),
            admin.port()
        ))
        .await;
    }

    /// Removes a node that will not be started again.
    pub async fn remove(&mut self, node: &Node) {
        if let Some(index) = self.servers.iter().position(|server| server.as_deref() == Some(&node.name)) {
            self.servers[index] = None;
            self.run_commands(&format!("set server nodes/s{index} state maint")).await;
        }
    }

    async fn run_commands(&self, commands: &str) -> String {
        let mut control = UnixStream::connect(&self.control).await.unwrap();
        control.write_all(format!("{commands}\n").as_bytes()).await.unwrap();
        let mut answer = String::new();
        control.read_to_string(&mut answer).await.unwrap();
        answer
    }
}

/// A node that is not ready gets no new connections and keeps its open ones, because a draining node closes its sockets itself, over a period of
/// time. The timeouts are longer than the time that a node allows a socket to be silent.
fn configuration(address: SocketAddr, control: &Path) -> String {
    let mut text = format!(
        "global
  stats socket {} level admin
defaults
  mode http
  timeout connect 1s
  timeout client 100s
  timeout server 100s
  timeout tunnel 100s
  option forwardfor
  option redispatch 1
  retries 3
frontend public
  bind {address}
  default_backend nodes
backend nodes
  balance leastconn
  option httpchk GET /readyz
  default-server check inter 250ms fall 1 rise 1
",
        control.display()
    );
    for index in 0..SERVERS_MAX {
        let _ = writeln!(text, "  server s{index} 127.0.0.1:1 disabled");
    }
    text
}
