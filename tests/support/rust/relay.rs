//! A relay between a node and its peers: it forwards traffic, can slow it down, and records it.

use std::{
    collections::{HashMap, hash_map::Entry},
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpListener, TcpStream, UdpSocket,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::watch,
    task::JoinSet,
};

/// Recorded bytes of each connection: the whole handshake and some traffic.
const RECORDED_MAX: usize = 64 << 10;

/// The largest number of bytes that are forwarded at once.
const CHUNK_MAX: usize = 4 << 10;

/// Forwards TCP and UDP from one address to another until it is dropped.
#[derive(Debug)]
pub struct Relay {
    pause: watch::Sender<Duration>,
    recorded: Arc<Mutex<Recorded>>,
    _tasks: JoinSet<()>,
}

/// Recorded traffic from clients of the relay.
#[derive(Debug, Default, Clone)]
pub struct Recorded {
    /// The first bytes of each TCP connection.
    pub connections: Vec<Vec<u8>>,
    /// Datagrams.
    pub datagrams: Vec<Vec<u8>>,
}

impl Relay {
    /// Starts a relay.
    pub async fn start(at: SocketAddr, to: SocketAddr) -> Self {
        let (pause, _) = watch::channel(Duration::ZERO);
        let recorded = Arc::new(Mutex::default());
        let mut tasks = JoinSet::new();
        tasks.spawn(forward_tcp(TcpListener::bind(at).await.unwrap(), to, pause.clone(), Arc::clone(&recorded)));
        tasks.spawn(forward_udp(UdpSocket::bind(at).await.unwrap(), to, Arc::clone(&recorded)));
        Self { pause, recorded, _tasks: tasks }
    }

    /// Pauses this long after each chunk from a client.
    pub fn slow_down(&self, pause: Duration) {
        self.pause.send_replace(pause);
    }

    /// Whether a TCP connection is open.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.pause.receiver_count() > 0
    }

    /// The traffic recorded so far.
    #[must_use]
    pub fn recorded(&self) -> Recorded {
        self.recorded.lock().unwrap().clone()
    }
}

async fn forward_tcp(
    listener: TcpListener,
    to: SocketAddr,
    pause: watch::Sender<Duration>,
    recorded: Arc<Mutex<Recorded>>,
) {
    let mut connections = JoinSet::new();
    loop {
        let Ok((caller, _)) = listener.accept().await else { continue };
        // Dropping the connection looks like a closed port.
        let Ok(callee) = TcpStream::connect(to).await else { continue };
        let ((from_caller, to_caller), (from_callee, to_callee)) = (caller.into_split(), callee.into_split());
        let connection = {
            let mut recorded = recorded.lock().unwrap();
            recorded.connections.push(Vec::new());
            recorded.connections.len() - 1
        };
        let (pause, recorded) = (pause.subscribe(), Arc::clone(&recorded));
        let record = move |chunk: &[u8]| {
            let connection = &mut recorded.lock().unwrap().connections[connection];
            connection.extend(&chunk[..chunk.len().min(RECORDED_MAX - connection.len())]);
        };
        connections.spawn(forward(from_caller, to_callee, pause, record));
        connections.spawn(forward(from_callee, to_caller, watch::channel(Duration::ZERO).1, |_| ()));
    }
}

async fn forward(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    pause: watch::Receiver<Duration>,
    note: impl Fn(&[u8]),
) {
    let mut chunk = vec![0; CHUNK_MAX];
    while let Ok(length @ 1..) = from.read(&mut chunk).await {
        note(&chunk[..length]);
        if to.write_all(&chunk[..length]).await.is_err() {
            return;
        }
        let pause = *pause.borrow();
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }
}

/// Each sender gets its own socket, so that responses can be returned to it.
async fn forward_udp(socket: UdpSocket, to: SocketAddr, recorded: Arc<Mutex<Recorded>>) {
    let socket = Arc::new(socket);
    let mut senders = HashMap::<SocketAddr, Arc<UdpSocket>>::new();
    let mut answers = JoinSet::new();
    let mut datagram = vec![0; 64 << 10];
    loop {
        let Ok((length, from)) = socket.recv_from(&mut datagram).await else { continue };
        recorded.lock().unwrap().datagrams.push(datagram[..length].to_vec());
        let own = match senders.entry(from) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let own = Arc::new(UdpSocket::bind((to.ip(), 0)).await.unwrap());
                answers.spawn(answer(Arc::clone(&own), Arc::clone(&socket), from));
                new.insert(own)
            }
        };
        let _ = own.send_to(&datagram[..length], to).await;
    }
}

async fn answer(own: Arc<UdpSocket>, socket: Arc<UdpSocket>, to: SocketAddr) {
    let mut datagram = vec![0; 64 << 10];
    loop {
        if let Ok(length) = own.recv(&mut datagram).await {
            let _ = socket.send_to(&datagram[..length], to).await;
        }
    }
}
