//! The real server of one node, and the task that drives it.

use std::{future::poll_fn, pin::pin, sync::Arc, task::Poll, time::Duration};

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tickwire_coap::{Output, Server, Settings};
use tokio::time::Instant;

use super::{host::SimHost, paths::Paths};
use crate::broker::{links::Activity, node::Node};

pub(super) const SILENT_AFTER_MS: u64 = 80_000;

/// A tenth of the usual time, so an observer is lost within 10 s.
pub(super) const ACK_TIMEOUT_MS: u64 = 200;

/// A server that needs so many turns without a pause is in an endless loop.
const TURNS_MAX: u32 = 1_000;

const SETTINGS: Settings = Settings {
    is_insecure: true,
    silent_after: Duration::from_millis(SILENT_AFTER_MS),
    ack_timeout: Duration::from_millis(ACK_TIMEOUT_MS),
    payload_bytes: 8_192,
    transfer_bytes: 1 << 20,
    clients: 20,
    unverified_observations: 6,
    expiry_max: 86_400,
};

/// One run of the gateway of a node.
pub(super) struct Gateway {
    pub(super) index: usize,
    pub(super) node: Arc<Node>,
    server: Mutex<Server>,
    waker: AtomicWaker,
}

impl Gateway {
    pub(super) fn start(paths: &Arc<Paths>, index: usize, node: Arc<Node>) -> Arc<Self> {
        let server = Server::new(Arc::clone(&node.broker), Arc::new(SimHost::new(&paths.run, &node)), SETTINGS);
        let gateway = Arc::new(Self { index, node, server: Mutex::new(server), waker: AtomicWaker::new() });
        gateway.node.process.spawn(paths.guarded(Arc::clone(&gateway).run(Arc::clone(paths))));
        gateway
    }

    /// No other run of any node has this number.
    pub(super) fn number(&self) -> u64 {
        self.node.id.incarnation
    }

    pub(super) fn is_running(&self) -> bool {
        self.node.process.activity() == Activity::Running
    }

    /// Calls the server, which then has its turn.
    pub(super) fn call<T>(&self, call: impl FnOnce(&mut Server) -> T) -> T {
        self.waker.wake();
        call(&mut self.server.lock())
    }

    async fn run(self: Arc<Self>, paths: Arc<Paths>) {
        let mut timer = pin!(tokio::time::sleep(Duration::ZERO));
        let mut turns = 0;
        let mut last_turn_at = 0;
        poll_fn(|context| {
            self.waker.register(context.waker());
            let mut server = self.server.lock();
            let wait = server.poll(context);
            server.take_output(|output| {
                if let Output::Send(peer, bytes) = output {
                    paths.send_to_client(&self, peer, bytes);
                }
            });
            let now = paths.run.now_ms();
            turns = if now == last_turn_at || wait.is_zero() { turns + 1 } else { 0 };
            last_turn_at = now;
            assert!(turns < TURNS_MAX, "the server of {} never rests", self.node.id);
            timer.as_mut().reset(Instant::now() + wait);
            if timer.as_mut().poll(context).is_ready() {
                context.waker().wake_by_ref();
            }
            Poll::<()>::Pending
        })
        .await;
    }
}
