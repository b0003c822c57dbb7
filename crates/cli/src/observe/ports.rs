//! The admin ports that can be asked, and the change to another one when a node ends.

use std::{
    io::Write,
    net::SocketAddr,
    sync::{Mutex, MutexGuard, PoisonError},
};

use reqwest::Method;
use serde_json::Value;

use crate::{
    connection::{AdminPort, Remote, Scope},
    failure::Failure,
    remote::Url,
};

/// The ports that the user or the cluster has named. One of them is in use.
#[derive(Debug)]
pub(super) struct AdminPorts {
    /// Has the credentials for all ports.
    first: Remote,
    named: Vec<Url>,
    choice: Mutex<PortChoice>,
}

#[derive(Debug)]
struct PortChoice {
    current: Url,
    learned: Vec<Url>,
}

impl AdminPorts {
    pub(super) fn new(args: &AdminPort) -> Result<Self, Failure> {
        let first = args.resolve()?;
        let named = std::iter::once(&first.url).chain(args.further_addresses()).cloned().collect();
        let choice = Mutex::new(PortChoice { current: first.url.clone(), learned: Vec::new() });
        Ok(Self { first, named, choice })
    }

    /// The number of ports that the user has named.
    pub(super) fn named(&self) -> usize {
        self.named.len()
    }

    pub(super) fn current(&self) -> Url {
        self.choice().current.clone()
    }

    pub(super) async fn request(&self, method: Method, path: &str) -> Result<Value, Failure> {
        self.first.at(self.current(), Scope::Admin).request(method, path).await
    }

    /// Writes the body of a response.
    pub(super) async fn download(&self, path: &str, out: &mut impl Write) -> Result<(), Failure> {
        self.first.at(self.current(), Scope::Admin).download(path, out).await
    }

    /// Takes the addresses from the rows of all nodes.
    pub(super) fn learn(&self, nodes: &Value) {
        // Nodes have no TLS on this port. A key that the user sends with TLS must not be sent without it.
        if self.named.iter().any(Url::is_encrypted) {
            return;
        }
        let mut choice = self.choice();
        let is_local = choice.current.is_loopback();
        let addresses = nodes.as_array().into_iter().flatten().filter_map(|node| node["admin"].as_str()?.parse().ok());
        let reachable = addresses.filter(|address: &SocketAddr| is_local || !address.ip().is_loopback());
        choice.learned = reachable.filter_map(|address| Url::parse(&format!("http://{address}")).ok()).collect();
    }

    /// Changes to the next port. The first one follows the last one.
    pub(super) fn change(&self) {
        let mut choice = self.choice();
        let mut all: Vec<&Url> = Vec::new();
        for url in self.named.iter().chain(&choice.learned) {
            if !all.iter().any(|known| known.origin() == url.origin()) {
                all.push(url);
            }
        }
        let next = all.iter().position(|url| url.origin() == choice.current.origin()).map_or(0, |index| index + 1);
        choice.current = all[next % all.len()].clone();
    }

    fn choice(&self) -> MutexGuard<'_, PortChoice> {
        self.choice.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use serde_json::json;

    use super::*;

    /// The ports that are tried after the first one.
    fn round(named: &[&str]) -> Vec<String> {
        let flags = named.iter().flat_map(|url| ["--admin", url]);
        let cli = crate::Cli::parse_from(["tickwire", "observe"].into_iter().chain(flags));
        let crate::Command::Observe(args) = cli.command else { panic!("another command") };
        let ports = AdminPorts::new(&args.admin).unwrap();
        ports.learn(&json!([{"admin": "10.0.0.1:4040"}, {"admin": "127.0.0.1:4041"}]));
        let next = |_| {
            ports.change();
            ports.current().to_string()
        };
        (0..3).map(next).collect()
    }

    #[test]
    fn ports_of_the_cluster_are_tried_in_turn() {
        let local = "http://localhost:4040";
        assert_eq!(round(&[local]), ["http://10.0.0.1:4040", "http://127.0.0.1:4041", local]);
    }

    #[test]
    fn loopback_of_another_machine_is_not_tried() {
        let named = ["http://10.0.0.1:4040", "http://10.0.0.9:4040"];
        assert_eq!(round(&named), [named[1], named[0], named[1]]);
    }

    #[test]
    fn key_of_an_encrypted_port_goes_only_to_named_ports() {
        let named = ["https://a.example", "https://b.example"];
        assert_eq!(round(&named), [named[1], named[0], named[1]]);
    }
}
