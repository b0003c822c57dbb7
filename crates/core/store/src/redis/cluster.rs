//! Finds the server that has the keys in a Redis Cluster.
//!
//! All keys of a store have the same hash tag, so one server has them all. The other servers answer with `MOVED` and its address.

use redis::{ConnectionAddr, ErrorKind, RedisError, ServerErrorKind, aio::MultiplexedConnection};

/// How many servers of a cluster are remembered. One that answers is enough.
const KNOWN_MAX: usize = 8;

/// Whether another server has the keys. The command was not run then.
///
/// `ASK` and `TRYAGAIN` come only while the keys are moving. They count as failures, and a later attempt gets `MOVED`.
pub(super) fn is_moved(error: &RedisError) -> bool {
    error.kind() == ErrorKind::Server(ServerErrorKind::Moved)
}

/// The server that has the keys, if the server at `asked` has named one.
pub(super) fn moved_to(error: &RedisError, asked: &ConnectionAddr) -> Option<ConnectionAddr> {
    let (endpoint, _) = error.redirect_node().filter(|_| is_moved(error))?;
    neighbour(asked, endpoint)
}

/// The servers of the cluster of a server. There are none if it is not in a cluster, or if it refuses the question.
pub(super) async fn members(server: &mut MultiplexedConnection, asked: &ConnectionAddr) -> Vec<ConnectionAddr> {
    let nodes: String = redis::cmd("CLUSTER").arg("NODES").query_async(server).await.unwrap_or_default();
    nodes.lines().filter_map(|line| member(line, asked)).take(KNOWN_MAX).collect()
}

/// Reads a line of `CLUSTER NODES`: `ID IP:PORT@BUS_PORT[,HOSTNAME] FLAGS …`.
fn member(line: &str, asked: &ConnectionAddr) -> Option<ConnectionAddr> {
    let (endpoint, rest) = line.split(' ').nth(1)?.split_once('@')?;
    let (_, port) = endpoint.rsplit_once(':')?;
    // Certificates are made for names.
    match rest.split(',').nth(1).filter(|hostname| !hostname.is_empty()) {
        Some(hostname) => neighbour(asked, &format!("{hostname}:{port}")),
        None => neighbour(asked, endpoint),
    }
}

/// The server at `HOST:PORT`, with the same settings of TLS as `asked`. An empty host means the same host.
fn neighbour(asked: &ConnectionAddr, endpoint: &str) -> Option<ConnectionAddr> {
    let (new_host, new_port) = endpoint.rsplit_once(':')?;
    let mut address = asked.clone();
    let (ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. }) = &mut address else {
        return None;
    };
    *port = new_port.parse().ok()?;
    if !new_host.is_empty() {
        new_host.trim_matches(['[', ']']).clone_into(host);
    }
    Some(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_other_servers_are_read() {
        let tcp = |host: &str, port| ConnectionAddr::Tcp(host.to_owned(), port);
        let asked = tcp("seed", 1);
        assert_eq!(neighbour(&asked, ":6380"), Some(tcp("seed", 6380)));
        assert_eq!(neighbour(&asked, "fd00::1:6380"), Some(tcp("fd00::1", 6380)));
        assert_eq!(member("07c3 192.0.2.1:6380@16380 master - 0", &asked), Some(tcp("192.0.2.1", 6380)));
        assert_eq!(member("07c3 192.0.2.1:6380@16380,,shard-id=9 slave", &asked), Some(tcp("192.0.2.1", 6380)));
        assert_eq!(member("07c3 192.0.2.1:6380@16380,b.example master", &asked), Some(tcp("b.example", 6380)));
    }
}
