//! A gateway for messages between users over UDP. It needs `app.udp`, and a `[[channel]]` of the kind `topic` for `user:*`.
//!
//! A client sends `login TOKEN`, `send USER TEXT` and `ping`. `tickwire call missed` shows the messages that could not be delivered or queued.

use std::{
    collections::{HashMap, VecDeque},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tickwire::{App, Call, Error, Live, Node, Session, json};
use tokio::{
    net::UdpSocket,
    sync::{Mutex, mpsc},
    time::{Instant, sleep_until},
};

const SILENCE_MAX: Duration = Duration::from_secs(60);

#[derive(Deserialize)]
struct Settings {
    udp: SocketAddr,
}

/// The value of a node.
pub struct Gateway {
    node: Node,
    /// All clients of the node share it.
    pub socket: UdpSocket,
    /// The newest messages that were not delivered.
    missed: Mutex<VecDeque<String>>,
}

#[derive(Serialize, Deserialize)]
struct Missed;

impl Call for Missed {
    const NAME: &'static str = "missed";
    const OPERATORS: bool = true;
    type Answer = VecDeque<String>;
}

/// Gives each datagram to the future of its client.
async fn listen(gateway: Arc<Gateway>) -> Result<(), Error> {
    let mut clients = HashMap::<SocketAddr, mpsc::Sender<String>>::new();
    let mut datagram = [0; 2048];
    loop {
        let (length, peer) = gateway.socket.recv_from(&mut datagram).await?;
        let line = String::from_utf8_lossy(&datagram[..length]).trim_end().to_owned();
        if let Some(token) = line.strip_prefix("login ") {
            if clients.len() == clients.capacity() {
                clients.retain(|_, client| !client.is_closed());
            }
            let (sender, lines) = mpsc::channel(16);
            if gateway.node.spawn("udp client", client(Arc::clone(&gateway), peer, token.to_owned(), lines)).is_ok() {
                clients.insert(peer, sender);
            }
        } else if let Some(client) = clients.get(&peer) {
            // A client that sends too fast loses datagrams, as it would in the network.
            let _ = client.try_send(line);
        }
    }
}

async fn client(
    gateway: Arc<Gateway>,
    peer: SocketAddr,
    token: String,
    mut lines: mpsc::Receiver<String>,
) -> Result<(), Error> {
    let mut session = match gateway.login(&token, peer).await {
        Ok(session) => session,
        Err(error) => return gateway.answer(peer, Err(error)).await,
    };
    gateway.answer(peer, Ok(())).await?;
    let mut heard_at = Instant::now();
    loop {
        tokio::select! {
            line = lines.recv() => {
                // A new login from this address ends the channel, and so does the end of `listen` in a drain.
                let Some(line) = line else { return Ok(()) };
                heard_at = Instant::now();
                gateway.answer(peer, gateway.handle(session.name().unwrap_or_default(), &line).await).await?;
            }
            message = session.receive() => match message {
                Ok(message) => _ = gateway.socket.send_to(message.payload(), peer).await?,
                Err(end) => return gateway.answer(peer, Err(end)).await,
            },
            () = sleep_until(heard_at + SILENCE_MAX) => return Ok(()),
        }
    }
}

impl Gateway {
    async fn login(&self, token: &str, peer: SocketAddr) -> Result<Session, Error> {
        let mut session = self.node.login(token, peer).await?;
        let topic = format!("user/{}", session.name().unwrap_or_default());
        session.subscribe(&topic).await?;
        Ok(session)
    }

    async fn handle(&self, sender: &str, line: &str) -> Result<(), Error> {
        if line == "ping" {
            return Ok(());
        }
        let message = line.strip_prefix("send ").and_then(|rest| rest.split_once(' '));
        let (user, text) = message.ok_or_else(|| Error::refused("unknown request"))?;
        let sent = self.node.send_to_user(user, json!({"sender": sender, "text": text})).await;
        if let Err(error) = &sent {
            let mut missed = self.missed.lock().await;
            missed.truncate(99);
            missed.push_front(format!("{sender} to {user} ({}): {text}", error.code()));
        }
        sent
    }

    async fn answer(&self, peer: SocketAddr, result: Result<(), Error>) -> Result<(), Error> {
        self.socket.send_to(result.as_ref().map_or_else(Error::code, |()| "ok").as_bytes(), peer).await?;
        Ok(())
    }
}

/// Serves the address `app.udp`.
pub fn app() -> App<Gateway> {
    App::with_settings(async |node, settings: Live<Settings>| {
        let address = settings.get().udp;
        Ok(Gateway { node, socket: UdpSocket::bind(address).await?, missed: Mutex::default() })
    })
    .task("udp", listen)
    .call(async |gateway, Missed| Ok(gateway.missed.lock().await.clone()))
}
