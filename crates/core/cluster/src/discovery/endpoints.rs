//! Joins the EndpointSlices of a service. Pure.
//!
//! A service has at least one slice for each IP family. It has more if it has many pods, or pods with different ports. While slices change, an
//! endpoint can be in two of them. So a single slice says nothing about the service.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use k8s_openapi::api::discovery::v1::EndpointSlice;

/// The name of the mesh port in the service. It may be missing.
const PORT: &str = "mesh";

/// All slices of one service.
#[derive(Debug)]
pub(super) struct ServiceEndpoints {
    /// The port of endpoints in slices without a port called `mesh`.
    default_port: u16,
    /// The endpoints of each slice, by the name of the slice.
    slices: BTreeMap<String, Vec<Endpoint>>,
}

/// One address of a pod, or one host outside Kubernetes.
#[derive(Debug)]
struct Endpoint {
    host: String,
    port: u16,
    /// The pod is shutting down. A missing condition means that it is not.
    is_terminating: bool,
}

/// The endpoints of all slices together, each once.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct JoinedEndpoints {
    /// The addresses of all pods, ready or not.
    pub(super) addresses: BTreeSet<SocketAddr>,
    /// Those of `addresses` whose pods are shutting down.
    pub(super) terminating: BTreeSet<SocketAddr>,
    /// Hosts that have to be resolved, as `host:port`. Only slices that somebody wrote by hand have them.
    pub(super) hosts: BTreeSet<String>,
}

impl ServiceEndpoints {
    pub(super) fn new(default_port: u16) -> Self {
        Self { default_port, slices: BTreeMap::new() }
    }

    /// Takes the complete list of slices.
    pub(super) fn replace_all(&mut self, slices: &[EndpointSlice]) {
        self.slices.clear();
        slices.iter().for_each(|slice| self.replace(slice));
    }

    /// Takes a new or changed slice.
    pub(super) fn replace(&mut self, slice: &EndpointSlice) {
        let endpoints = self.read(slice);
        self.slices.insert(name_of(slice), endpoints);
    }

    /// Forgets a deleted slice.
    pub(super) fn remove(&mut self, slice: &EndpointSlice) {
        self.slices.remove(&name_of(slice));
    }

    /// All endpoints of a slice. This includes nodes that are not ready, because they become ready by finding each other.
    fn read(&self, slice: &EndpointSlice) -> Vec<Endpoint> {
        let mut ports = slice.ports.iter().flatten().filter(|port| port.name.as_deref() == Some(PORT));
        let port = ports.find_map(|port| u16::try_from(port.port?).ok()).unwrap_or(self.default_port);
        let endpoints = slice.endpoints.iter().flatten().flat_map(|endpoint| {
            let is_terminating = endpoint.conditions.as_ref().and_then(|conditions| conditions.terminating);
            let is_terminating = is_terminating.unwrap_or(false);
            endpoint.addresses.iter().map(move |host| Endpoint { host: host.clone(), port, is_terminating })
        });
        endpoints.collect()
    }

    pub(super) fn join(&self) -> JoinedEndpoints {
        let mut joined = JoinedEndpoints::default();
        let mut staying = BTreeSet::new();
        for endpoint in self.slices.values().flatten() {
            let Ok(ip) = endpoint.host.parse::<IpAddr>() else {
                joined.hosts.insert(format!("{}:{}", endpoint.host, endpoint.port));
                continue;
            };
            let address = SocketAddr::new(ip, endpoint.port);
            joined.addresses.insert(address);
            if !endpoint.is_terminating {
                staying.insert(address);
            }
        }
        // A new pod can get the address of an old one, whose slice has not changed yet.
        joined.terminating = joined.addresses.difference(&staying).copied().collect();
        joined
    }
}

fn name_of(slice: &EndpointSlice) -> String {
    slice.metadata.name.clone().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn slice(name: &str, kind: &str, endpoints: &Value) -> EndpointSlice {
        let ports = json!([{"name": "http", "port": 80}, {"name": "mesh", "port": 5000}]);
        let slice = json!({"metadata": {"name": name}, "addressType": kind, "endpoints": endpoints, "ports": ports});
        serde_json::from_value(slice).unwrap()
    }

    fn addresses(texts: &[&str]) -> BTreeSet<SocketAddr> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn slices_of_both_ip_families_are_joined() {
        let mut endpoints = ServiceEndpoints::new(4100);
        let both = json!([{"addresses": ["10.0.0.1"]}, {"addresses": ["10.0.0.2"]}]);
        endpoints.replace_all(&[
            slice("four", "IPv4", &both),
            slice("six", "IPv6", &json!([{"addresses": ["fd00::1"]}, {"addresses": ["fd00::2"]}])),
        ]);
        let all = ["10.0.0.1:5000", "10.0.0.2:5000", "[fd00::1]:5000", "[fd00::2]:5000"];
        assert_eq!(endpoints.join().addresses, addresses(&all));
        endpoints.replace(&slice("six", "IPv6", &json!([{"addresses": ["fd00::1"]}])));
        assert_eq!(endpoints.join().addresses, addresses(&all[..3]));
        endpoints.remove(&slice("four", "IPv4", &both));
        assert_eq!(endpoints.join().addresses, addresses(&["[fd00::1]:5000"]));
    }

    #[test]
    fn endpoint_in_two_slices_terminates_only_if_both_say_so() {
        let mut endpoints = ServiceEndpoints::new(4100);
        let ending = |host| json!([{"addresses": [host], "conditions": {"ready": true, "terminating": true}}]);
        endpoints.replace(&slice("one", "IPv4", &ending("10.0.0.1")));
        assert_eq!(endpoints.join().terminating, addresses(&["10.0.0.1:5000"]));
        // Conditions are optional. Without them, the endpoint is ready.
        endpoints.replace(&slice("two", "IPv4", &json!([{"addresses": ["10.0.0.1"]}])));
        let joined = endpoints.join();
        assert_eq!((joined.addresses, joined.terminating), (addresses(&["10.0.0.1:5000"]), BTreeSet::new()));
    }

    #[test]
    fn names_are_left_to_dns() {
        let mut endpoints = ServiceEndpoints::new(4100);
        endpoints.replace(&slice("one", "FQDN", &json!([{"addresses": ["node-1.example"]}])));
        assert_eq!(endpoints.join().hosts, BTreeSet::from(["node-1.example:5000".to_owned()]));
    }
}
