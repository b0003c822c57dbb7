//! Starts a server for one run.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use tickwire_bench::{Target, Via};
use tickwire_client::Options;

use crate::{bench::failure, connection::development_key, failure::Failure, remote::Url};

/// How long a server may take to start.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// How often to check whether the server is ready.
const READY_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A running server. Dropping it stops the process.
pub(super) struct Server {
    child: Child,
    http: SocketAddr,
    grpc: SocketAddr,
    admin: SocketAddr,
}

impl Server {
    /// Starts `serve` of this program without a store on free ports, and waits until it is ready.
    pub(super) async fn start(cpu: Option<usize>, set: &[String]) -> Result<Self, Failure> {
        let mut server = Self::spawn(cpu, set)?;
        server.ready().await?;
        Ok(server)
    }

    /// Starts a cluster of `nodes` nodes, and waits until all of them are connected.
    pub(super) async fn start_cluster(nodes: usize, cpu: Option<usize>, set: &[String]) -> Result<Vec<Self>, Failure> {
        let mesh_addresses = free_ports(nodes).map_err(|error| failed(error, "find free ports"))?;
        let seeds = serde_json::json!(mesh_addresses);
        let common = [
            "cluster.discovery=static".to_owned(),
            format!("cluster.seeds={seeds}"),
            format!("cluster.expect={nodes}"),
            "cluster.require=true".to_owned(),
        ];
        let spawn = |mesh: &SocketAddr| {
            let own = [format!("listen.mesh={mesh}"), format!("node.id=bench-{}", mesh.port())];
            Self::spawn(cpu, &[common.as_slice(), &own, set].concat())
        };
        let mut servers = mesh_addresses.iter().map(spawn).collect::<Result<Vec<_>, _>>()?;
        for server in &mut servers {
            server.ready().await?;
        }
        Ok(servers)
    }

    fn spawn(cpu: Option<usize>, set: &[String]) -> Result<Self, Failure> {
        let ports = free_ports(3).map_err(|error| failed(error, "find free ports"))?;
        let (http, grpc, admin) = (ports[0], ports[1], ports[2]);
        let program = std::env::current_exe().map_err(|error| failed(error, "find this program"))?;
        let mut command = Command::new(program);
        command
            .args(["serve", "--config", "/dev/null"])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let listen = [("http", http), ("grpc", grpc), ("admin", admin)].map(|(name, at)| format!("listen.{name}={at}"));
        for setting in listen.iter().chain(&["log.level=warn", "store.kind=none"].map(str::to_owned)).chain(set) {
            command.args(["--set", setting]);
        }
        let child = tickwire_bench::spawn_on(command, cpu).map_err(failure)?;
        Ok(Self { child, http, grpc, admin })
    }

    async fn ready(&mut self) -> Result<(), Failure> {
        let client = tickwire_bench::plain_http_client(|client| client.no_proxy().timeout(START_TIMEOUT));
        let client = client.map_err(|error| Failure::Failed(anyhow::Error::from(error).context("ask the server")))?;
        let page = format!("http://{}/readyz", self.admin);
        let began = Instant::now();
        while began.elapsed() < START_TIMEOUT {
            if let Ok(Some(status)) = self.child.try_wait() {
                return Err(Failure::Failed(anyhow::anyhow!(
                    "the server stopped at start ({status}); run `tickwire serve` to see why"
                )));
            }
            if client.get(&page).send().await.is_ok_and(|answer| answer.status().is_success()) {
                return Ok(());
            }
            tokio::time::sleep(READY_CHECK_INTERVAL).await;
        }
        Err(Failure::Failed(anyhow::anyhow!("the server was not ready within {START_TIMEOUT:?}")))
    }

    /// The server as a target of the bench.
    pub(super) fn target(&self, via: Via) -> Result<Target, Failure> {
        let options =
            Options::new(&format!("ws://{}/socket", self.http)).map_err(|error| Failure::usage(error.to_string()))?;
        let grpc = Url::parse(&format!("grpc://{}", self.grpc)).map_err(Failure::usage)?;
        let key = development_key(&grpc)?;
        let target = Target::tickwire(options, grpc.origin(), key, via).map_err(failure)?;
        Ok(target.admin(format!("http://{}", self.admin)).pid(Some(self.child.id())))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns ports that are free at the moment.
fn free_ports(count: usize) -> std::io::Result<Vec<SocketAddr>> {
    let open = |_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    let ports = (0..count).map(open).collect::<Result<Vec<_>, _>>()?;
    ports.iter().map(TcpListener::local_addr).collect()
}

fn failed(error: std::io::Error, what: &'static str) -> Failure {
    Failure::Failed(anyhow::Error::from(error).context(what))
}
