//! The ways of datagrams between clients and nodes.

use std::{
    any::Any,
    collections::BTreeMap,
    net::SocketAddr,
    panic::AssertUnwindSafe,
    sync::{
        Arc, Weak,
        atomic::{AtomicU16, AtomicU64, Ordering},
    },
};

use futures_util::{FutureExt as _, future::BoxFuture};
use parking_lot::{Mutex, MutexGuard};
use tickwire_coap::{
    Peer, Transport,
    packet::{Header, Kind, Packet, option},
};
use tokio::sync::mpsc;

use super::{client::Client, gateway::Gateway};
use crate::broker::ledger::Run;

/// A late datagram arrives after the repeats that follow it.
pub(super) const LATE_MS: u64 = 1_500;

pub(super) type Panic = Box<dyn Any + Send>;

pub(super) struct Paths {
    pub(super) run: Arc<Run>,
    /// How many of 100 datagrams are lost. As many are repeated, and as many are late.
    fault_percent: AtomicU64,
    last_port: AtomicU16,
    last_message: AtomicU64,
    state: Mutex<PathState>,
    panics: mpsc::Sender<Panic>,
}

#[derive(Default)]
pub(super) struct PathState {
    /// The newest gateway of each node.
    pub(super) gateways: BTreeMap<usize, Arc<Gateway>>,
    pub(super) clients: BTreeMap<SocketAddr, Weak<Client>>,
    /// The messages to endpoints that have never had a client, each with its node.
    pub(super) unclaimed: Vec<(usize, Peer, Vec<u8>)>,
    /// By the number of the gateway and the address.
    traffic: BTreeMap<(u64, SocketAddr), Traffic>,
}

#[derive(Debug, Default)]
struct Traffic {
    from_address: usize,
    to_address: usize,
    has_answered: bool,
}

pub(super) fn over_udp(address: SocketAddr) -> Peer {
    Peer { address, transport: Transport::Udp, link: 0, local: 0 }
}

fn is_answer(datagram: &[u8]) -> bool {
    Packet::read_datagram(datagram).is_ok_and(|packet| {
        matches!(packet.header, Some(Header { kind: Kind::Acknowledgement | Kind::Reset, .. }))
            || packet.options.get(option::ECHO).is_some()
    })
}

impl Paths {
    pub(super) fn new(run: &Arc<Run>, panics: mpsc::Sender<Panic>) -> Arc<Self> {
        Arc::new(Self {
            run: Arc::clone(run),
            fault_percent: AtomicU64::new(0),
            last_port: AtomicU16::new(0),
            last_message: AtomicU64::new(0),
            state: Mutex::default(),
            panics,
        })
    }

    pub(super) fn state(&self) -> MutexGuard<'_, PathState> {
        self.state.lock()
    }

    pub(super) fn gateway(&self, node: usize) -> Arc<Gateway> {
        Arc::clone(&self.state().gateways[&node])
    }

    pub(super) fn set_faults(&self, percent: u64) {
        self.fault_percent.store(percent, Ordering::Relaxed);
    }

    pub(super) fn new_address(&self) -> SocketAddr {
        ([192, 0, 2, 1], self.last_port.fetch_add(1, Ordering::Relaxed) + 1).into()
    }

    pub(super) fn new_message_number(&self) -> u64 {
        self.last_message.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// A task whose panic ends the run. The runtime would only print it.
    pub(super) fn guarded(&self, task: impl Future<Output = ()> + Send + 'static) -> BoxFuture<'static, ()> {
        let panics = self.panics.clone();
        Box::pin(async move {
            if let Err(panic) = AssertUnwindSafe(task).catch_unwind().await {
                // The first one is enough.
                let _ = panics.try_send(panic);
            }
        })
    }

    pub(super) fn send_to_node(self: &Arc<Self>, node: usize, from: SocketAddr, datagram: &[u8]) {
        self.carry(datagram, move |paths, datagram| paths.arrive(node, over_udp(from), datagram));
    }

    /// Gives a node a message at once.
    pub(super) fn arrive(&self, node: usize, from: Peer, bytes: &[u8]) {
        let gateway = self.gateway(node);
        if !gateway.is_running() {
            return;
        }
        self.run.tell(format_args!("{} -> n{node} {}", from.address, Shown(bytes)));
        if from.transport == Transport::Udp {
            let mut state = self.state();
            let traffic = state.traffic.entry((gateway.number(), from.address)).or_default();
            traffic.from_address += bytes.len();
            traffic.has_answered = traffic.has_answered || is_answer(bytes);
        }
        gateway.call(|server| server.receive(from, bytes));
    }

    pub(super) fn send_to_client(self: &Arc<Self>, gateway: &Arc<Gateway>, to: Peer, bytes: &[u8]) {
        self.run.tell(format_args!("n{} -> {} {}", gateway.index, to.address, Shown(bytes)));
        let mut state = self.state();
        if to.transport == Transport::Udp {
            let traffic = state.traffic.entry((gateway.number(), to.address)).or_default();
            traffic.to_address += bytes.len();
            let is_within_limit = traffic.has_answered || traffic.to_address <= 3 * traffic.from_address;
            assert!(is_within_limit, "{} has answered nothing: {traffic:?}", to.address);
        }
        let Some(client) = state.clients.get(&to.address).cloned() else {
            return state.unclaimed.push((gateway.index, to, bytes.to_vec()));
        };
        let gateway = Arc::clone(gateway);
        self.carry(bytes, move |_, datagram| {
            if let Some(client) = client.upgrade() {
                client.receive(&gateway, to.address, datagram);
            }
        });
    }

    fn carry(self: &Arc<Self>, datagram: &[u8], arrive: impl Fn(&Self, &[u8]) + Clone + Send + 'static) {
        let is_faulty = || self.run.chance(self.fault_percent.load(Ordering::Relaxed));
        let copies = if is_faulty() { 0 } else { 1 + usize::from(is_faulty()) };
        for _ in 0..copies {
            let delay = if is_faulty() { 1..LATE_MS } else { 1..10 };
            let paths = Arc::clone(self);
            let datagram = datagram.to_vec();
            let arrive = arrive.clone();
            tokio::spawn(self.guarded(async move {
                paths.run.pause(delay).await;
                arrive(&paths, &datagram);
            }));
        }
    }
}

/// A datagram in the story of a run.
struct Shown<'a>(&'a [u8]);

impl std::fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Ok(packet @ Packet { header: Some(Header { kind, message_id }), .. }) = Packet::read_datagram(self.0)
        else {
            return write!(f, "{} bytes", self.0.len());
        };
        write!(f, "{kind:?} {message_id} {:?} {}", packet.code, packet.token.as_bytes().escape_ascii())?;
        for (number, value) in packet.options {
            write!(f, " {number}={}", value[..value.len().min(12)].escape_ascii())?;
        }
        write!(f, " {}", packet.payload[..packet.payload.len().min(16)].escape_ascii())
    }
}
