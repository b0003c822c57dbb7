//! A private network for a test: machines are network namespaces on a bridge, and packets between them can be dropped.
//!
//! The addresses exist only in the namespaces. The test itself runs in the namespace of the bridge, so it reaches every machine even when the
//! machines cannot reach each other.

use std::{
    fs::{self, File},
    net::{IpAddr, Ipv4Addr},
    os::fd::AsFd as _,
    panic::resume_unwind,
    path::{Path, PathBuf},
    process::Command,
};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// Drops incoming packets: all packets from some machines, or only TCP, which links use.
const RULES: &str = "table inet faults {
  set silenced { type ipv4_addr; }
  set unlinked { type ipv4_addr; }
  chain in {
    type filter hook input priority 0;
    ip saddr @silenced drop
    ip saddr @unlinked meta l4proto tcp drop
  }
}";

/// A private network with machines. Dropping it removes the namespaces.
#[derive(Debug)]
pub struct Network {
    hub: String,
    machines: Vec<String>,
}

impl Network {
    /// Runs a test in a network with this number of machines. Prints that the test is skipped if the user may not create namespaces.
    ///
    /// # Panics
    /// If the test panics, or the tools are missing.
    pub fn run<F: Future<Output = ()>>(test: &str, machines: usize, body: impl FnOnce(Self) -> F + Send) {
        if !rustix::process::geteuid().is_root() {
            println!("skipped: {test}: only root may create network namespaces");
            return;
        }
        let network = Self::new(machines);
        let hub = File::open(format!("/run/netns/{}", network.hub)).unwrap();
        // A namespace belongs to a thread and everything that it starts: the threads of its runtime, and processes.
        let outcome = std::thread::scope(|scope| {
            let run = || {
                move_into_link_name_space(hub.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
                let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
                runtime.unwrap().block_on(Box::pin(body(network)));
            };
            scope.spawn(run).join()
        });
        outcome.unwrap_or_else(|panic| resume_unwind(panic));
    }

    fn new(machines: usize) -> Self {
        let prefix = format!("tickwire-{}-{:04x}", std::process::id(), fastrand::u16(..));
        let mut network = Self { hub: format!("{prefix}-hub"), machines: Vec::new() };
        let hub = network.hub.clone();
        ip(&format!("netns add {hub}"));
        ip(&format!("-n {hub} link set lo up"));
        ip(&format!("-n {hub} link add hub type bridge"));
        ip(&format!("-n {hub} addr add {}/24 dev hub", Self::hub_address()));
        ip(&format!("-n {hub} link set hub up"));
        for index in 0..machines {
            let machine = format!("{prefix}-{index}");
            ip(&format!("netns add {machine}"));
            network.machines.push(machine.clone());
            let names = names_of(&machine);
            fs::create_dir_all(&names).unwrap();
            fs::write(names.join("resolv.conf"), format!("nameserver {}\n", Self::hub_address())).unwrap();
            ip(&format!("-n {hub} link add m{index} type veth peer name eth0 netns {machine}"));
            ip(&format!("-n {hub} link set m{index} master hub up"));
            ip(&format!("-n {machine} link set lo up"));
            ip(&format!("-n {machine} addr add {}/24 dev eth0", Self::address(index)));
            ip(&format!("-n {machine} link set eth0 up"));
            network.nft(index, RULES);
        }
        network
    }

    /// The address of the test itself and of its load balancer.
    #[must_use]
    pub fn hub_address() -> IpAddr {
        Ipv4Addr::new(10, 77, 0, 254).into()
    }

    /// The address of a machine.
    #[must_use]
    pub fn address(machine: usize) -> IpAddr {
        Ipv4Addr::new(10, 77, 0, u8::try_from(machine + 1).unwrap()).into()
    }

    /// The namespace of a machine.
    #[must_use]
    pub fn namespace(&self, machine: usize) -> String {
        self.machines[machine].clone()
    }

    /// Drops all packets from one machine to another one.
    pub fn cut_one_way(&self, from: usize, to: usize) {
        self.nft(to, &format!("add element inet faults silenced {{ {} }}", Self::address(from)));
    }

    /// Drops all packets between these machines and the others.
    pub fn split(&self, side: &[usize]) {
        let (here, there): (Vec<_>, Vec<_>) = (0..self.machines.len()).partition(|machine| side.contains(machine));
        for (machines, others) in [(&here, &there), (&there, &here)] {
            let others: Vec<_> = others.iter().map(|other| Self::address(*other).to_string()).collect();
            let rule = format!("add element inet faults silenced {{ {} }}", others.join(", "));
            machines.iter().for_each(|machine| self.nft(*machine, &rule));
        }
    }

    /// Drops the link between two machines, but not their gossip.
    pub fn cut_link(&self, one: usize, other: usize) {
        for (from, to) in [(one, other), (other, one)] {
            self.nft(to, &format!("add element inet faults unlinked {{ {} }}", Self::address(from)));
        }
    }

    /// Removes all rules.
    pub fn heal(&self) {
        for machine in 0..self.machines.len() {
            self.nft(machine, "flush set inet faults silenced; flush set inet faults unlinked");
        }
    }

    fn nft(&self, machine: usize, rules: &str) {
        run("ip", &["netns", "exec", &self.machines[machine], "nft", rules]);
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for namespace in self.machines.iter().chain([&self.hub]) {
            // If the network could not be created completely, a failure here must not hide the reason.
            let _ = Command::new("ip").args(["netns", "delete", namespace]).status();
            let _ = fs::remove_dir_all(names_of(namespace));
        }
    }
}

/// The folder whose files `ip netns exec` mounts over those in /etc: the machine resolves names at the hub.
fn names_of(namespace: &str) -> PathBuf {
    Path::new("/etc/netns").join(namespace)
}

fn ip(arguments: &str) {
    run("ip", &arguments.split(' ').collect::<Vec<_>>());
}

fn run(program: &str, arguments: &[&str]) {
    let output = Command::new(program).args(arguments).output();
    let output =
        output.unwrap_or_else(|error| panic!("{program}: {error}; `make test-tools` installs missing programs"));
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "{program} {}: {text}; `make test-tools` installs missing programs",
        arguments.join(" ")
    );
}
