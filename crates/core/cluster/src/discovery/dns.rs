//! Finds nodes by DNS: hosts by their names, or services by their SRV records.

use std::{
    collections::HashMap,
    net::{IpAddr, SocketAddr},
};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream};
use hickory_resolver::{
    net::{DnsError, NetError},
    proto::rr::{Name, RData},
};

use super::{
    Answer, LookupError, Source,
    resolver::{Dns, Resolver},
};

/// The most names that are resolved at the same time.
const LOOKUPS_AT_ONCE: usize = 8;

fn lookup_error(name: &str, error: NetError) -> LookupError {
    match error {
        NetError::Dns(DnsError::NoRecordsFound(_)) => LookupError::Absent(name.to_owned()),
        error => LookupError::Dns(name.to_owned(), error),
    }
}

/// Finds nodes by names, which are resolved at each lookup.
pub(super) struct DnsSource {
    dns: Dns,
    query: Query,
}

enum Query {
    /// Hosts as `host` or `host:port`, and the port for those without one.
    Hosts(Vec<String>, u16),
    /// A service with SRV records, and the port for records without one.
    Service(String, u16),
}

impl DnsSource {
    pub(super) fn hosts(dns: Dns, hosts: Vec<String>, port: u16) -> Self {
        Self { dns, query: Query::Hosts(hosts, port) }
    }

    pub(super) fn service(dns: Dns, name: String, port: u16) -> Self {
        Self { dns, query: Query::Service(name, port) }
    }
}

impl Source for DnsSource {
    fn lookup(&mut self) -> BoxFuture<'_, Answer> {
        async {
            let resolver = match self.dns.resolver() {
                Ok(resolver) => resolver,
                Err(error) => return LookupError::Dns("DNS".to_owned(), error).into(),
            };
            match &self.query {
                Query::Hosts(hosts, port) => {
                    all(hosts.iter().map(|host| of_host(&resolver, host, *port).boxed()).collect()).await
                }
                Query::Service(name, port) => of_service(&resolver, name, *port).await,
            }
        }
        .boxed()
    }
}

/// Resolves hosts, each as `host:port`.
#[cfg_attr(without_kubernetes, allow(dead_code, reason = "only the Kubernetes source calls it"))]
pub(super) async fn resolve(dns: &mut Dns, hosts: Vec<String>) -> Answer {
    match dns.resolver() {
        // Every host has a port of its own.
        Ok(resolver) => all(hosts.iter().map(|host| of_host(&resolver, host, 0).boxed()).collect()).await,
        Err(error) => LookupError::Dns("DNS".to_owned(), error).into(),
    }
}

/// Combines the results of several lookups, and keeps one of their errors.
async fn all(lookups: Vec<BoxFuture<'_, Result<Vec<SocketAddr>, LookupError>>>) -> Answer {
    let mut answer = Answer::default();
    let mut results = stream::iter(lookups).buffer_unordered(LOOKUPS_AT_ONCE);
    while let Some(result) = results.next().await {
        match result {
            Ok(addresses) => answer.addresses.extend(addresses),
            Err(error) => answer.error = Some(error),
        }
    }
    answer
}

/// Resolves `address:port`, `host:port` or `host`.
async fn of_host(resolver: &Resolver, text: &str, port: u16) -> Result<Vec<SocketAddr>, LookupError> {
    if let Ok(address) = text.parse() {
        return Ok(vec![address]);
    }
    if let Ok(ip) = text.parse::<IpAddr>() {
        return Ok(vec![(ip, port).into()]);
    }
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) => (host, port.parse().map_err(|_| LookupError::Address(text.to_owned()))?),
        None => (text, port),
    };
    let found = resolver.host(host).await.map_err(|error| lookup_error(host, error))?;
    Ok(found.into_iter().map(|ip| (ip, port).into()).collect())
}

/// Resolves the SRV records of a service. The answer may already contain the addresses of its hosts.
async fn of_service(resolver: &Resolver, service: &str, default_port: u16) -> Answer {
    let found = match resolver.service(service).await {
        Ok(found) => found,
        Err(error) => return lookup_error(service, error).into(),
    };
    let mut known = HashMap::<&Name, Vec<IpAddr>>::new();
    for record in found.additionals() {
        known.entry(&record.name).or_default().extend(record.data.ip_addr());
    }
    let (mut addresses, mut lookups) = (Vec::new(), Vec::new());
    for record in found.answers() {
        let RData::SRV(host) = &record.data else { continue };
        // Kubernetes and Consul publish port 0 for a service that names no port.
        let port = if host.port == 0 { default_port } else { host.port };
        match known.get(&host.target) {
            Some(ips) if !ips.is_empty() => addresses.extend(ips.iter().map(|ip| SocketAddr::from((*ip, port)))),
            _ => lookups.push(of_target(resolver, &host.target, port).boxed()),
        }
    }
    let mut answer = all(lookups).await;
    answer.addresses.append(&mut addresses);
    answer
}

async fn of_target(resolver: &Resolver, target: &Name, port: u16) -> Result<Vec<SocketAddr>, LookupError> {
    let found = resolver.addresses(target).await.map_err(|error| lookup_error(&target.to_string(), error))?;
    Ok(found.into_iter().map(|ip| (ip, port).into()).collect())
}
