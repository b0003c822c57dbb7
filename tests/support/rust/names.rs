//! A DNS server with records that a test can change: CoreDNS, as in Kubernetes.

use std::{fs, net::SocketAddr, path::PathBuf};

use tempfile::TempDir;
use tokio::{net::TcpStream, process::Child};

use crate::{command, eventually};

/// Serves the service `mesh.test` until it is dropped.
#[derive(Debug)]
pub struct NameServer {
    folder: TempDir,
    child: Child,
}

impl NameServer {
    /// The name of the service.
    pub const SERVICE: &str = "mesh.test";

    /// Starts a server with the addresses of these nodes.
    ///
    /// # Panics
    /// If CoreDNS is not installed.
    pub async fn start(at: SocketAddr, nodes: &[SocketAddr]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        write_zone(&folder, nodes);
        let text = format!(".:{} {{\n bind {}\n errors\n file zone test\n}}\n", at.port(), at.ip());
        fs::write(folder.path().join("Corefile"), text).unwrap();
        let log = fs::File::create(folder.path().join("log")).unwrap();
        let mut command = command(binary());
        command.args(["-conf", "Corefile"]).current_dir(folder.path()).stdout(log.try_clone().unwrap()).stderr(log);
        let child = command.spawn().unwrap();
        eventually("CoreDNS listens", async || TcpStream::connect(at).await.ok()).await;
        Self { folder, child }
    }

    /// Replaces the records with the addresses of these nodes.
    pub fn name(&self, nodes: &[SocketAddr]) {
        write_zone(&self.folder, nodes);
        let id = rustix::process::Pid::from_raw(i32::try_from(self.child.id().unwrap()).unwrap()).unwrap();
        // The signal makes it reload its files without an interruption.
        rustix::process::kill_process(id, rustix::process::Signal::USR1).unwrap();
    }
}

fn write_zone(folder: &TempDir, nodes: &[SocketAddr]) {
    let mut zone = "$ORIGIN test.\n@ 0 IN SOA ns admin 1 60 60 60 0\n".to_owned();
    for (index, node) in nodes.iter().enumerate() {
        zone += &format!("mesh 0 IN SRV 0 0 {} h{index}\nh{index} 0 IN A {}\n", node.port(), node.ip());
    }
    fs::write(folder.path().join("zone"), zone).unwrap();
}

fn binary() -> PathBuf {
    let binary = crate::target::tools().join("coredns");
    assert!(binary.exists(), "{} is missing: run tests/tools/install/coredns", binary.display());
    binary
}
