//! A real DNS server with records that a test can change.

use std::{
    env, fs,
    net::{SocketAddr, TcpListener, TcpStream, UdpSocket},
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::Duration,
};

use tickwire_cluster::discovery::Upstream;
use tokio::time::sleep;

/// A CoreDNS process with the zone `cluster.local`. It ends with its test.
pub(super) struct CoreDns {
    address: SocketAddr,
    folder: tempfile::TempDir,
    process: Option<Child>,
}

impl Drop for CoreDns {
    fn drop(&mut self) {
        self.stop();
    }
}

impl CoreDns {
    /// Starts with these records, each as `NAME TYPE DATA` with a name below the zone.
    pub(super) async fn start(records: &[&str]) -> Self {
        let mut server = Self { address: free_port(), folder: tempfile::tempdir().unwrap(), process: None };
        server.restart(records).await;
        server
    }

    /// Makes discovery ask this server.
    pub(super) fn upstream(&self) -> Upstream {
        Upstream { name_servers: vec![self.address], kubernetes: None }
    }

    /// Replaces the records.
    pub(super) fn serve(&self, records: &[&str]) {
        self.write(records);
        self.reload();
    }

    /// Answers all requests with SERVFAIL.
    pub(super) fn fail(&self) {
        self.configure("template ANY ANY {\n rcode SERVFAIL\n }");
        self.reload();
    }

    pub(super) fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().unwrap();
            process.wait().unwrap();
        }
    }

    pub(super) async fn restart(&mut self, records: &[&str]) {
        self.stop();
        self.write(records);
        let folder = self.folder.path();
        let log = fs::File::create(folder.join("log")).unwrap();
        let mut command = Command::new(binary());
        command.arg("-conf").arg("Corefile").current_dir(folder).stdin(Stdio::null());
        let process = self.process.insert(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
        while TcpStream::connect(self.address).is_err() {
            let said = || fs::read_to_string(folder.join("log")).unwrap();
            assert!(process.try_wait().unwrap().is_none(), "CoreDNS has ended: {}", said());
            sleep(Duration::from_millis(10)).await;
        }
    }

    fn write(&self, records: &[&str]) {
        let start = "$ORIGIN cluster.local.\n@ 0 IN SOA ns admin 1 60 60 60 0\n".to_owned();
        let zone = records.iter().fold(start, |zone, record| {
            let (name, data) = record.split_once(' ').unwrap();
            format!("{zone}{name} 0 IN {data}\n")
        });
        fs::write(self.folder.path().join("zone"), zone).unwrap();
        self.configure("file zone cluster.local");
    }

    fn configure(&self, plugin: &str) {
        let (ip, port) = (self.address.ip(), self.address.port());
        let text = format!(".:{port} {{\n bind {ip}\n errors\n {plugin}\n}}\n");
        fs::write(self.folder.path().join("Corefile"), text).unwrap();
    }

    /// Reloads the configuration without an interruption.
    fn reload(&self) {
        let process = self.process.as_ref().unwrap().id().to_string();
        assert!(Command::new("kill").args(["-USR1", &process]).status().unwrap().success());
    }
}

fn binary() -> PathBuf {
    let target = || {
        env::var_os("CARGO_TARGET_DIR")
            .map_or_else(|| concat!(env!("CARGO_MANIFEST_DIR"), "/../../../target").into(), PathBuf::from)
    };
    let tools = env::var_os("TICKWIRE_TOOLS").map_or_else(|| target().join("tools"), PathBuf::from);
    let binary = tools.join("coredns");
    assert!(binary.exists(), "{} is missing: run tests/tools/install/coredns", binary.display());
    binary.canonicalize().unwrap()
}

/// An address whose port is free over both UDP and TCP.
fn free_port() -> SocketAddr {
    loop {
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        let address = udp.local_addr().unwrap();
        if TcpListener::bind(address).is_ok() {
            return address;
        }
    }
}
