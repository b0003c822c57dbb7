//! MQTT devices during faults: every acknowledged message arrives.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use tickwire_tests::{
    Signal, binary,
    cluster::{Cluster, Plan, free_port},
    databases::{Database, Kind},
    network::Network,
    versions::newest_release,
};

use crate::{
    fleet::{Fleet, SETTINGS},
    partition::plan,
};

/// A plan whose nodes accept MQTT clients, and the addresses for them.
pub(crate) fn with_mqtt(mut plan: Plan) -> (Plan, Vec<SocketAddr>) {
    let addresses: Vec<_> =
        plan.places.iter().map(|(place, _)| SocketAddr::new(place.http.ip(), free_port())).collect();
    plan.sets_of_each = addresses.iter().map(|address| vec![format!("listen.mqtt={address}")]).collect();
    plan.balancer = None;
    (plan.with(&SETTINGS), addresses)
}

/// Some devices were connected to the lost node, and others had sessions there while they were offline.
async fn crash_with_store(kind: Kind) {
    let database = Database::start(kind).await;
    let (plan, nodes) = with_mqtt(Plan::new(3));
    let settings = database.settings();
    let mut cluster = Cluster::start(plan.with(&settings.each_ref().map(String::as_str))).await;
    let mut fleet = Fleet::start(12, &nodes).await;
    fleet.publish_at(&nodes[..1]);
    fleet.wait_for_acknowledgements().await;
    (0..6).for_each(|device| fleet.set_online(device, false));
    fleet.wait_for_acknowledgements().await;
    cluster.nodes[2].kill().await;
    fleet.wait_for_acknowledgements().await;
    cluster.agree().await;
    fleet.wait_for_acknowledgements().await;
    fleet.conclude(&format!("kill -9 of a node, with {kind:?}")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn sessions_survive_the_crash_of_their_node_in_redis() {
    crash_with_store(Kind::Redis).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn sessions_survive_the_crash_of_their_node_in_postgresql() {
    crash_with_store(Kind::Postgres).await;
}

/// With a folder on each node, the sessions are back when their node is.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_in_a_folder_continue_when_their_node_is_back() {
    let folders: Vec<_> = (0..3).map(|_| tempfile::tempdir().unwrap()).collect();
    let (mut plan, nodes) = with_mqtt(Plan::new(3));
    for (sets, folder) in plan.sets_of_each.iter_mut().zip(&folders) {
        sets.extend(["store.kind=embedded".to_owned(), format!("store.path={}", folder.path().display())]);
    }
    let mut cluster = Cluster::start(plan).await;
    let mut fleet = Fleet::start(6, &nodes).await;
    fleet.publish_at(&nodes[..1]);
    fleet.wait_for_acknowledgements().await;
    (0..6).for_each(|device| fleet.set_online(device, false));
    fleet.wait_for_acknowledgements().await;
    cluster.nodes[2].kill().await;
    fleet.wait_for_acknowledgements().await;
    cluster.start_again(2).await;
    cluster.agree().await;
    fleet.wait_for_acknowledgements().await;
    fleet.conclude("kill -9 of a node with a folder").await;
}

/// The other nodes keep messages for the frozen one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make test-faults: slow"]
async fn frozen_node_gets_what_its_devices_have_missed() {
    let (plan, nodes) = with_mqtt(Plan::new(3));
    let cluster = Cluster::start(plan).await;
    let mut fleet = Fleet::start(6, &nodes).await;
    fleet.publish_at(&nodes[..1]);
    fleet.wait_for_acknowledgements().await;
    (0..3).for_each(|device| fleet.set_online(device, false));
    fleet.wait_for_acknowledgements().await;
    cluster.nodes[2].signal(Signal::STOP);
    tokio::time::sleep(Duration::from_secs(15)).await;
    cluster.nodes[2].signal(Signal::CONT);
    cluster.agree().await;
    fleet.wait_for_acknowledgements().await;
    fleet.conclude("SIGSTOP for 15 s").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_restart_loses_no_message() {
    let (plan, nodes) = with_mqtt(Plan::new(3));
    let mut cluster = Cluster::start(plan).await;
    let mut fleet = Fleet::start(12, &nodes).await;
    fleet.publish_at(&nodes);
    fleet.wait_for_acknowledgements().await;
    (0..6).for_each(|device| fleet.set_online(device, false));
    for node in 0..3 {
        cluster.nodes[node].drain().await;
        cluster.start_again(node).await;
        cluster.agree().await;
        fleet.wait_for_acknowledgements().await;
    }
    fleet.conclude("rolling restart").await;
}

/// Sessions and their messages move between both versions in both directions, with and without a connection. Publishing pauses during a restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the last release"]
async fn sessions_survive_an_upgrade_and_a_rollback() {
    const DEVICES: usize = 18;
    let old = newest_release().program;
    let (plan, nodes) = with_mqtt(Plan::new(3));
    let mut cluster = Cluster::start(plan).await;
    replace(&mut cluster, 2, old.clone()).await;
    let mut fleet = Fleet::start(DEVICES, &nodes).await;
    // A third of the devices stays offline, a third stays online, and a third comes and goes. Each node has all kinds.
    let is_online = |device: usize, step: usize| [false, true, step % 2 == 1][device / 3 % 3];
    (0..DEVICES).for_each(|device| fleet.set_online(device, is_online(device, 0)));
    for (step, (node, program)) in [(2, binary()), (0, old.clone()), (1, old.clone()), (2, old)].into_iter().enumerate()
    {
        fleet.publish_at(&nodes[node..]);
        fleet.wait_for_acknowledgements().await;
        fleet.stop_publishing().await;
        (0..DEVICES).for_each(|device| fleet.set_online(device, is_online(device, step + 1)));
        replace(&mut cluster, node, program).await;
    }
    fleet.conclude("upgrade and rollback").await;
}

/// Drains a node, and starts it again with another program.
async fn replace(cluster: &mut Cluster, node: usize, program: PathBuf) {
    cluster.nodes[node].drain().await;
    cluster.nodes[node].program = program;
    cluster.start_again(node).await;
    cluster.agree().await;
}

/// Devices that lose their node connect to the other side. So a device can have a session on both.
#[test]
#[ignore = "needs root"]
fn partition_loses_no_message() {
    Network::run("partition_loses_no_message", 3, async |network| {
        let (plan, nodes) = with_mqtt(plan(&network, 3));
        let cluster = Cluster::start(plan).await;
        let mut fleet = Fleet::start(6, &nodes).await;
        fleet.publish_at(&nodes[..1]);
        fleet.publish_at(&nodes[2..]);
        fleet.wait_for_acknowledgements().await;
        network.split(&[2]);
        tokio::time::sleep(Duration::from_secs(10)).await;
        // These are connected to the small side, and continue on the other one.
        [2, 5].into_iter().for_each(|device| fleet.set_online(device, false));
        tokio::time::sleep(Duration::from_secs(1)).await;
        [2, 5].into_iter().for_each(|device| fleet.set_online(device, true));
        fleet.wait_for_acknowledgements().await;
        network.heal();
        cluster.agree().await;
        fleet.wait_for_acknowledgements().await;
        fleet.conclude("partition 2/1").await;
    });
}
