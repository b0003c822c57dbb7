//! CoAP over UDP, DTLS, TCP and TLS.
//!
//! One [task](CoapTask) owns the gateway of `tickwire-coap` and the two UDP sockets. Each TCP or TLS
//! [connection](connection) has its own task, which passes frames to it. [`host`] connects the gateway with the rest of
//! the node.

mod connection;
mod datagrams;
mod host;
mod overflow;
mod reports;
mod task;

use std::sync::{
    Arc,
    atomic::{AtomicU32, AtomicUsize, Ordering},
};

use bytes::Bytes;
use parking_lot::Mutex;
use tickwire_broker::Credential;
use tickwire_coap::{Peer, Refusal, Server};
use tokio::sync::{mpsc, oneshot};

pub(crate) use self::task::CoapTask;
use super::messages::Devices;
use crate::settings::CoapConfig;

/// How many commands may wait for the task. Connections stop reading while there are more.
const COMMANDS_MAX: usize = 64;

/// A handle for sending commands to the gateway's task.
#[derive(Debug, Clone)]
pub(crate) struct CoapGateway(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    devices: Arc<Devices>,
    config: CoapConfig,
    commands: mpsc::Sender<Command>,
    /// Waits here until the task is created.
    receiver: Mutex<Option<mpsc::Receiver<Command>>>,
    last_link: AtomicU32,
    clients: AtomicUsize,
}

enum Command {
    /// A client has connected. The gateway limits the frames that wait in `frames`.
    Opened {
        peer: Peer,
        identity: Option<Credential>,
        frames: mpsc::UnboundedSender<Bytes>,
    },
    Frame(Peer, Bytes),
    /// A connection has written so many bytes.
    Written(Peer, usize),
    Abort(Peer, Refusal),
    Closed(Peer),
    /// Reads the gateway's state for `tickwire observe`.
    Inspect(Box<dyn FnOnce(&Server) + Send>),
}

impl CoapGateway {
    pub(crate) fn new(devices: Arc<Devices>, config: CoapConfig) -> Self {
        let (commands, receiver) = mpsc::channel(COMMANDS_MAX);
        Self(Arc::new(Shared {
            devices,
            config,
            commands,
            receiver: Mutex::new(Some(receiver)),
            last_link: AtomicU32::new(0),
            clients: AtomicUsize::new(0),
        }))
    }

    /// The clients that have their session at this node, and the anonymous observers.
    pub(crate) fn client_count(&self) -> usize {
        self.0.clients.load(Ordering::Relaxed)
    }

    /// Reads something from the gateway, in its task.
    async fn inspect<T: Default + Send + 'static>(&self, read: impl FnOnce(&Server) -> T + Send + 'static) -> T {
        let (answer, answered) = oneshot::channel();
        // The operator may have given up.
        let command = Command::Inspect(Box::new(|server| drop(answer.send(read(server)))));
        // While the node starts, no task runs that could answer. It has no clients then either.
        if self.client_count() == 0 || self.0.commands.send(command).await.is_err() {
            return T::default();
        }
        answered.await.unwrap_or_default()
    }
}
