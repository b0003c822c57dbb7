//! Discovery by DNS.

use std::{io, sync::Arc};

use tokio::{net::UdpSocket, task::JoinSet};

use super::{coredns::CoreDns, *};

/// The records that Kubernetes publishes for a headless service.
fn service(hosts: std::ops::RangeInclusive<u8>) -> Vec<String> {
    let records = |host| {
        let name = format!("10-0-0-{host}.tickwire.ns.svc");
        [
            format!("tickwire.ns.svc A 10.0.0.{host}"),
            format!("{name} A 10.0.0.{host}"),
            format!("_mesh._tcp.tickwire.ns.svc SRV 0 100 {} {name}", 5000 + u16::from(host)),
        ]
    };
    hosts.flat_map(records).collect()
}

fn lines(records: &[String]) -> Vec<&str> {
    records.iter().map(String::as_str).collect()
}

fn dns(name: &str) -> DiscoveryConfig {
    DiscoveryConfig::Dns { name: name.to_owned() }
}

fn dns_srv(name: &str) -> DiscoveryConfig {
    DiscoveryConfig::DnsSrv { name: name.to_owned() }
}

/// No later result removes an address.
#[tokio::test]
#[ignore = "needs CoreDNS"]
async fn results_only_add_addresses() {
    let mut server = CoreDns::start(&["tickwire A 10.0.0.1", "tickwire A 10.0.0.2", "tickwire AAAA fd00::2"]).await;
    let discovery = RunningDiscovery::start(server.upstream(), dns("tickwire.cluster.local"));
    let first = ["10.0.0.2:4100", "[fd00::2]:4100"];
    discovery.wait_for_candidates(&first).await;
    discovery.wait_for_success().await;

    server.serve(&["other A 10.0.0.9"]);
    assert_eq!(discovery.wait_for_error().await, "tickwire.cluster.local: no such records in DNS");
    discovery.wait_for_candidates(&first).await;

    server.serve(&["tickwire A 10.0.0.3"]);
    let both = ["10.0.0.2:4100", "10.0.0.3:4100", "[fd00::2]:4100"];
    discovery.wait_for_candidates(&both).await;

    server.fail();
    let error = discovery.wait_for_error().await;
    assert!(error.contains("Server Failure"), "{error}");
    server.serve(&["tickwire A 10.0.0.3"]);
    discovery.wait_for_success().await;

    server.stop();
    discovery.wait_for_error().await;
    discovery.wait_for_candidates(&both).await;
    server.restart(&["tickwire A 10.0.0.4"]).await;
    discovery.wait_for_candidates(&["10.0.0.2:4100", "10.0.0.3:4100", "10.0.0.4:4100", "[fd00::2]:4100"]).await;
}

#[tokio::test]
#[ignore = "needs CoreDNS"]
async fn name_may_contain_a_port() {
    let server = CoreDns::start(&["tickwire A 10.0.0.2"]).await;
    let discovery = RunningDiscovery::start(server.upstream(), dns("tickwire.cluster.local:7000"));
    discovery.wait_for_candidates(&["10.0.0.2:7000"]).await;
}

#[tokio::test]
#[ignore = "needs CoreDNS"]
async fn srv_records_give_hosts_and_ports() {
    let server = CoreDns::start(&lines(&service(1..=2))).await;
    let discovery = RunningDiscovery::start(server.upstream(), dns_srv("_mesh._tcp.tickwire.ns.svc.cluster.local"));
    discovery.wait_for_candidates(&["10.0.0.1:5001", "10.0.0.2:5002"]).await;
    server.serve(&lines(&service(3..=3)));
    discovery.wait_for_candidates(&["10.0.0.1:5001", "10.0.0.2:5002", "10.0.0.3:5003"]).await;
    server.serve(&[]);
    assert!(discovery.wait_for_error().await.contains("no such records"));
    discovery.wait_for_candidates(&["10.0.0.1:5001", "10.0.0.2:5002", "10.0.0.3:5003"]).await;
}

/// This answer does not fit into a UDP datagram.
#[tokio::test]
#[ignore = "needs CoreDNS"]
async fn large_answer_is_fetched_over_tcp() {
    let server = CoreDns::start(&lines(&service(1..=150))).await;
    let discovery = RunningDiscovery::start(server.upstream(), dns_srv("_mesh._tcp.tickwire.ns.svc.cluster.local"));
    discovery.wait_for_report(|report| report.found.len() == 150).await;
}

/// Docker Swarm names the tasks of a service `tasks.STACK_SERVICE`.
#[tokio::test]
#[ignore = "needs CoreDNS"]
async fn names_may_contain_underscores() {
    let records = ["tasks.shop_tickwire A 10.0.0.2", "_mesh._tcp.my_shop SRV 0 1 5000 tasks.shop_tickwire"];
    let server = CoreDns::start(&records).await;
    let hosts = RunningDiscovery::start(server.upstream(), dns("tasks.shop_tickwire.cluster.local"));
    hosts.wait_for_candidates(&["10.0.0.2:4100"]).await;
    let service = RunningDiscovery::start(server.upstream(), dns_srv("_mesh._tcp.my_shop.cluster.local"));
    service.wait_for_candidates(&["10.0.0.2:5000"]).await;
}

#[tokio::test]
#[ignore = "needs CoreDNS"]
async fn srv_record_with_port_0_means_the_port_of_this_node() {
    let server = CoreDns::start(&["b A 10.0.0.2", "tickwire SRV 0 1 0 b"]).await;
    let discovery = RunningDiscovery::start(server.upstream(), dns_srv("tickwire.cluster.local"));
    discovery.wait_for_candidates(&["10.0.0.2:4100"]).await;
}

/// Passes each query to a server, and delays its answer.
async fn delay_answers(socket: Arc<UdpSocket>, server: SocketAddr, delay: Duration) -> io::Result<()> {
    let mut queries = JoinSet::new();
    loop {
        let mut message = vec![0; 1_500];
        let (length, client) = socket.recv_from(&mut message).await?;
        let socket = Arc::clone(&socket);
        queries.spawn(async move {
            let upstream = UdpSocket::bind("127.0.0.1:0").await?;
            upstream.send_to(&message[..length], server).await?;
            let length = upstream.recv(&mut message).await?;
            sleep(delay).await;
            socket.send_to(&message[..length], client).await
        });
    }
}

#[tokio::test]
#[ignore = "needs CoreDNS"]
async fn second_server_that_denies_a_name_sooner_does_not_overrule_the_first() {
    let private = CoreDns::start(&["tickwire A 10.0.0.2"]).await;
    let mut public = CoreDns::start(&[]).await;
    let socket = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
    let name_servers = vec![socket.local_addr().unwrap(), public.upstream().name_servers[0]];
    let mut relay = JoinSet::new();
    relay.spawn(delay_answers(socket, private.upstream().name_servers[0], Duration::from_millis(1_500)));
    let discovery = RunningDiscovery::start(Upstream { name_servers, kubernetes: None }, dns("tickwire.cluster.local"));
    discovery.wait_for_candidates(&["10.0.0.2:4100"]).await;
    // The second server counts once the first one is silent.
    relay.shutdown().await;
    public.restart(&["tickwire A 10.0.0.3"]).await;
    discovery.wait_for_candidates(&["10.0.0.2:4100", "10.0.0.3:4100"]).await;
}
