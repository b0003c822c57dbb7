//! Asks DNS servers in the order of their priority.
//!
//! The C library alone is not enough: it resolves no SRV records, and musl cuts long lists of addresses. It is asked for host names that DNS does not
//! resolve, because it knows further sources, such as mDNS.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use hickory_resolver::{
    TokioResolver,
    config::{ConnectionConfig, LookupIpStrategy, NameServerConfig, ResolverConfig},
    lookup::Lookup,
    net::{DnsError, NetError, runtime::TokioRuntimeProvider},
    proto::rr::Name,
};
use tracing::warn;

use super::resolv_conf::ResolvConf;

/// How much later than the previous one each server is asked.
const HEAD_START: Duration = Duration::from_secs(1);

/// The DNS servers of the system. There is no cache, because cached answers may be out of date.
pub(super) struct Dns {
    servers: Vec<SocketAddr>,
    warned: bool,
}

/// Resolves names with the settings that the system had at one moment.
pub(super) struct Resolver {
    /// One for each server, in the order of their priority.
    servers: Vec<TokioResolver>,
    asks_c_library: bool,
}

impl Dns {
    /// If there are `servers`, they replace the system's name servers.
    pub(super) const fn new(servers: Vec<SocketAddr>) -> Self {
        Self { servers, warned: false }
    }

    /// A new resolver for each lookup, so that it uses the current configuration of the system.
    pub(super) fn resolver(&mut self) -> Result<Resolver, NetError> {
        let is_system = self.servers.is_empty();
        let mut conf = if is_system { ResolvConf::of_system() } else { ResolvConf::with_servers(self.servers.clone()) };
        if conf.servers.is_empty() {
            // Minimal containers have no resolver configuration. C libraries ask the local host in this case.
            if !std::mem::replace(&mut self.warned, true) {
                warn!("no DNS server is configured on this system: using 127.0.0.1");
            }
            conf.servers.push((Ipv4Addr::LOCALHOST, 53).into());
        }
        let servers = conf.servers.iter().map(|server| client_of(*server, &conf)).collect::<Result<_, _>>()?;
        Ok(Resolver { servers, asks_c_library: is_system })
    }
}

fn client_of(server: SocketAddr, conf: &ResolvConf) -> Result<TokioResolver, NetError> {
    let connections = [ConnectionConfig::udp(), ConnectionConfig::tcp()].map(|mut connection| {
        connection.port = server.port();
        connection
    });
    let server = NameServerConfig::new(server.ip(), true, connections.into());
    let config = ResolverConfig::from_parts(None, conf.search.clone(), vec![server]);
    let mut builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
    let options = builder.options_mut();
    options.cache_size = 0;
    options.ip_strategy = LookupIpStrategy::Ipv4AndIpv6;
    options.ndots = conf.ndots;
    options.timeout = conf.timeout;
    // Lost datagrams are sent again within one attempt, and discovery repeats its lookups.
    options.attempts = 0;
    builder.build()
}

impl Resolver {
    /// The addresses of a host. Its name may contain underscores.
    pub(super) async fn host(&self, host: &str) -> Result<Vec<IpAddr>, NetError> {
        let found = async { self.addresses(&Name::from_str_relaxed(host)?).await }.await;
        if found.is_err()
            && self.asks_c_library
            && let Ok(addresses) = tokio::net::lookup_host((host, 0)).await
        {
            return Ok(addresses.map(|address| address.ip()).collect());
        }
        found
    }

    /// The A and AAAA records of a name.
    pub(super) async fn addresses(&self, name: &Name) -> Result<Vec<IpAddr>, NetError> {
        let queries = self.servers.iter().map(|server| server.lookup_ip(name.clone()).boxed());
        Ok(first_answer(queries.collect()).await?.iter().collect())
    }

    /// The SRV records of a service.
    pub(super) async fn service(&self, service: &str) -> Result<Lookup, NetError> {
        let name = Name::from_str_relaxed(service)?;
        let queries = self.servers.iter().map(|server| server.srv_lookup(name.clone()).boxed());
        first_answer(queries.collect()).await
    }
}

/// Starts the queries one after the other, and returns the first records. A server's answer that there are none only counts if all servers before
/// it have failed: a public server does not know the private names of the first one.
async fn first_answer<T>(queries: Vec<BoxFuture<'_, Result<T, NetError>>>) -> Result<T, NetError> {
    let mut errors: Vec<Option<NetError>> = vec![None; queries.len()];
    let mut running = FuturesUnordered::new();
    for (query, position) in queries.into_iter().zip(0_u16..) {
        running.push(async move {
            tokio::time::sleep(HEAD_START * position.into()).await;
            (usize::from(position), query.await)
        });
    }
    while let Some((position, result)) = running.next().await {
        match result {
            Ok(found) => return Ok(found),
            Err(error) => errors[position] = Some(error),
        }
        let mut ended = errors.iter().map_while(Option::as_ref);
        if let Some(absent) = ended.find(|error| matches!(error, NetError::Dns(DnsError::NoRecordsFound(_)))) {
            return Err(absent.clone());
        }
    }
    Err(errors.into_iter().flatten().next().unwrap_or(NetError::NoConnections))
}
