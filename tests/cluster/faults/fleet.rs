//! Devices with MQTT sessions that must get every acknowledged message, whatever happens to the nodes.
#![expect(clippy::disallowed_methods, reason = "tasks end with the runtime of their test")]

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use rumqttc::{AsyncClient, Event, EventLoop, MqttOptions, Packet, QoS};
use tickwire_tests::eventually_or;
use tokio::task::JoinHandle;

const KEEP_ALIVE: Duration = Duration::from_secs(5);
/// How long a publisher waits for an acknowledgement before it tries another node.
const ACK_TIMEOUT: Duration = Duration::from_secs(8);
const PAUSE: Duration = Duration::from_millis(50);

/// The settings of nodes for a fleet, except for their MQTT address.
pub(crate) const SETTINGS: [&str; 2] = [
    "auth.anonymous={read = true, write = true}",
    r#"channel=[{pattern = "*", kind = "topic", join = "anyone", write = "anyone"}]"#,
];

/// The messages of each device, by their numbers.
type Messages = Mutex<BTreeMap<usize, Vec<u64>>>;

#[derive(Debug, Default)]
struct Ledger {
    acknowledged: Messages,
    received: Messages,
}

/// Devices and their publishers.
#[derive(Debug)]
pub(crate) struct Fleet {
    ledger: Arc<Ledger>,
    devices: Vec<Device>,
    publishers: Vec<JoinHandle<()>>,
    /// How many publishers have started. Each has its own message numbers.
    started: usize,
    is_publishing: Arc<AtomicBool>,
}

#[derive(Debug)]
struct Device {
    is_online: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

fn connect(name: &str, node: SocketAddr) -> (AsyncClient, EventLoop) {
    let mut options = MqttOptions::new(name, node.ip().to_string(), node.port());
    options.set_clean_session(false).set_keep_alive(KEEP_ALIVE);
    AsyncClient::new(options, 100)
}

fn topic(device: usize) -> String {
    format!("fleet/{device}/orders")
}

impl Fleet {
    /// Connects devices. Each begins at a node of its own, and continues at the next one when its connection breaks.
    pub(crate) async fn start(devices: usize, nodes: &[SocketAddr]) -> Self {
        let ledger = Arc::<Ledger>::default();
        let devices = (0..devices).map(|device| {
            let is_online = Arc::new(AtomicBool::new(true));
            let nodes = nodes.iter().copied().cycle().skip(device % nodes.len()).take(nodes.len()).collect();
            let task = tokio::spawn(run_device(device, nodes, Arc::clone(&ledger), Arc::clone(&is_online)));
            Device { is_online, task }
        });
        let devices: Vec<_> = devices.collect();
        let subscribed = async || ledger.received.lock().len() == devices.len();
        assert!(eventually_or(subscribed).await, "not all devices have subscribed");
        Self { ledger, devices, publishers: Vec::new(), started: 0, is_publishing: Arc::new(AtomicBool::new(true)) }
    }

    /// Disconnects a device, or lets it return.
    pub(crate) fn set_online(&self, device: usize, is_online: bool) {
        self.devices[device].is_online.store(is_online, Ordering::Relaxed);
    }

    /// Publishes to all devices in turn, through the first of these nodes that works.
    pub(crate) fn publish_at(&mut self, nodes: &[SocketAddr]) {
        let publisher = self.started;
        self.started += 1;
        self.is_publishing.store(true, Ordering::Relaxed);
        let publish = run_publisher(
            publisher,
            nodes.to_vec(),
            self.devices.len(),
            Arc::clone(&self.ledger),
            Arc::clone(&self.is_publishing),
        );
        self.publishers.push(tokio::spawn(publish));
    }

    /// Waits until all publishers have some more acknowledgements.
    pub(crate) async fn wait_for_acknowledgements(&self) {
        let count = || self.ledger.acknowledged.lock().values().map(Vec::len).sum::<usize>();
        let before = count();
        assert!(eventually_or(async || count() >= before + 50).await, "publishers get no acknowledgements");
    }

    /// Ends all publishers.
    pub(crate) async fn stop_publishing(&mut self) {
        self.is_publishing.store(false, Ordering::Relaxed);
        for publisher in self.publishers.drain(..) {
            publisher.await.unwrap();
        }
    }

    /// Ends the test: every acknowledged message must arrive.
    pub(crate) async fn conclude(mut self, fault: &str) {
        self.stop_publishing().await;
        self.devices.iter().for_each(|device| device.is_online.store(true, Ordering::Relaxed));
        let missing = || -> BTreeMap<usize, Vec<u64>> {
            let received = self.ledger.received.lock();
            let acknowledged = self.ledger.acknowledged.lock();
            let missing = acknowledged.iter().map(|(device, sent)| {
                let received: BTreeSet<_> = received[device].iter().collect();
                (*device, sent.iter().filter(|number| !received.contains(number)).copied().collect::<Vec<_>>())
            });
            missing.filter(|(_, missing)| !missing.is_empty()).collect()
        };
        let arrived = eventually_or(async || missing().is_empty()).await;
        let count = |messages: &Messages| messages.lock().values().map(Vec::len).sum::<usize>();
        let (sent, received) = (count(&self.ledger.acknowledged), count(&self.ledger.received));
        println!("{fault}: {sent} messages acknowledged, {} of them missing, {received} received", missing().len());
        assert!(arrived, "{fault}: acknowledged messages are missing: {:?}", missing());
        self.devices.iter().for_each(|device| device.task.abort());
    }
}

async fn run_device(device: usize, nodes: Vec<SocketAddr>, ledger: Arc<Ledger>, is_online: Arc<AtomicBool>) {
    for node in nodes.into_iter().cycle() {
        while !is_online.load(Ordering::Relaxed) {
            tokio::time::sleep(PAUSE).await;
        }
        let (client, mut events) = connect(&format!("device-{device}"), node);
        let mut is_accepted = false;
        while is_online.load(Ordering::Relaxed) {
            // A poll that is cancelled gives up a connection that waits for its CONNACK.
            let patience = if is_accepted { PAUSE } else { ACK_TIMEOUT };
            match tokio::time::timeout(patience, events.poll()).await {
                Err(_) => {}
                Ok(Err(_)) => break,
                Ok(Ok(Event::Incoming(Packet::ConnAck(_)))) => {
                    is_accepted = true;
                    // A node without a store may have lost the session.
                    client.subscribe(topic(device), QoS::AtLeastOnce).await.unwrap();
                }
                Ok(Ok(Event::Incoming(Packet::SubAck(_)))) => {
                    ledger.received.lock().entry(device).or_default();
                }
                Ok(Ok(Event::Incoming(Packet::Publish(message)))) => {
                    let number = std::str::from_utf8(&message.payload).unwrap().parse().unwrap();
                    ledger.received.lock().entry(device).or_default().push(number);
                }
                Ok(Ok(_)) => {}
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn run_publisher(
    publisher: usize,
    nodes: Vec<SocketAddr>,
    devices: usize,
    ledger: Arc<Ledger>,
    is_publishing: Arc<AtomicBool>,
) {
    let mut numbers = (0..).map(|number| number * 10 + publisher as u64);
    let mut next = numbers.next().unwrap();
    for node in nodes.into_iter().cycle() {
        let (client, mut events) = connect(&format!("publisher-{publisher}"), node);
        loop {
            if !is_publishing.load(Ordering::Relaxed) {
                return;
            }
            let device = usize::try_from(next / 10).unwrap() % devices;
            client.publish(topic(device), QoS::AtLeastOnce, false, next.to_string()).await.unwrap();
            let acknowledged = async {
                loop {
                    match events.poll().await {
                        Ok(Event::Incoming(Packet::PubAck(_))) => return true,
                        Ok(_) => {}
                        Err(_) => return false,
                    }
                }
            };
            // Without an acknowledgement, the same message is published again.
            if !tokio::time::timeout(ACK_TIMEOUT, acknowledged).await.unwrap_or(false) {
                break;
            }
            ledger.acknowledged.lock().entry(device).or_default().push(next);
            next = numbers.next().unwrap();
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        tokio::time::sleep(PAUSE).await;
    }
}
