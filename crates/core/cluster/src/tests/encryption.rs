//! Relays without the secret that try to read the links between nodes.

use std::{
    io,
    sync::atomic::{AtomicUsize, Ordering},
};

use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};

use super::{
    counts::Counts,
    reachability::{closed_port, failure_of},
    *,
};
use crate::{Duplex, anonymous_tls::AnonymousTls, metrics::REFUSED};

const PRICE: &[u8] = b"PRIVATE 189.61";

/// What a relay does with connections.
#[derive(Debug, Clone, Copy)]
enum Meddling {
    Listens,
    ResetsTls,
    /// Also changes the version in both hellos to that of the last release, which may link in clear text.
    FakesVersion,
    /// Has its own TLS connection to each node.
    TerminatesTls,
    /// Does so only on the second connection of each link.
    TerminatesBulkTls,
    /// Has TLS with the dialling node, and clear text with the other one.
    StripsTls,
}

/// The only way from the node `b` to the node `a`.
struct Relay {
    meddling: Meddling,
    target: SocketAddr,
    connections: AtomicUsize,
    seen: Mutex<Vec<u8>>,
}

impl Relay {
    async fn carry(&self, near: TcpStream) -> io::Result<()> {
        let is_bulk = self.connections.fetch_add(1, Ordering::Relaxed) % 2 == 1;
        let mut first = [0];
        near.peek(&mut first).await?;
        if first == [22] && matches!(self.meddling, Meddling::ResetsTls | Meddling::FakesVersion) {
            return Ok(());
        }

        let mut near: Box<dyn Duplex> = Box::new(near);
        let mut far: Box<dyn Duplex> = Box::new(TcpStream::connect(self.target).await?);
        let tls = AnonymousTls::new().unwrap();
        let terminates =
            matches!((self.meddling, is_bulk), (Meddling::TerminatesTls, _) | (Meddling::TerminatesBulkTls, true));
        if terminates || matches!(self.meddling, Meddling::StripsTls) {
            near = tls.accept(near).await.map_err(io::Error::other)?.stream;
        }
        if terminates {
            far = tls.connect(far, self.target.ip()).await.map_err(io::Error::other)?.stream;
        }

        let (from_near, to_near) = tokio::io::split(near);
        let (from_far, to_far) = tokio::io::split(far);
        tokio::select! {
            ended = self.copy(from_near, to_far) => ended,
            ended = self.copy(from_far, to_near) => ended,
        }
    }

    async fn copy(&self, mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
        let mut buffer = vec![0; 64 << 10];
        while let length @ 1.. = from.read(&mut buffer).await? {
            let chunk = &mut buffer[..length];
            self.seen.lock().extend_from_slice(chunk);
            if let (Meddling::FakesVersion, Some(at)) = (self.meddling, find(chunk, VERSION.as_bytes())) {
                chunk[at..at + 4].copy_from_slice(b"0.7.");
            }
            to.write_all(chunk).await?;
            to.flush().await?;
        }
        Ok(())
    }

    fn has_seen(&self, text: &[u8]) -> bool {
        find(&self.seen.lock(), text).is_some()
    }
}

fn find(bytes: &[u8], text: &[u8]) -> Option<usize> {
    bytes.windows(text.len()).position(|part| part == text)
}

/// Two nodes with a relay between them.
struct Scene {
    a: Node,
    b: Node,
    relay: Arc<Relay>,
    _closed: tokio::net::TcpSocket,
    _task: JoinSet<()>,
}

impl Scene {
    async fn start(meddling: Meddling) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let relayed = listener.local_addr().unwrap();
        let (closed, unreachable) = closed_port();
        let a = start(ClusterConfig { advertise: Some(relayed), ..config("a", &[]) }).await;
        let b = start(ClusterConfig { advertise: Some(unreachable), ..config("b", &[relayed]) }).await;

        let target = a.cluster.address();
        let relay = Arc::new(Relay { meddling, target, connections: AtomicUsize::new(0), seen: Mutex::default() });
        let shared = Arc::clone(&relay);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((near, _)) = listener.accept().await {
                let relay = Arc::clone(&shared);
                connections.spawn(async move { relay.carry(near).await });
            }
        });
        Self { a, b, relay, _closed: closed, _task: task }
    }

    fn assert_never_linked(&self) {
        assert_eq!(self.a.inbound.count(&InboundEvent::Linked(self.b.id())), 0, "{:?}", self.relay.meddling);
        assert_eq!(self.b.inbound.count(&InboundEvent::Linked(self.a.id())), 0, "{:?}", self.relay.meddling);
    }
}

#[tokio::test]
async fn secret_encrypts_every_lane() {
    let Scene { a, b, relay, .. } = &Scene::start(Meddling::Listens).await;
    a.links_with(b).await;

    for lane in Lane::ALL {
        let answer = a.cluster.request(&b.id(), lane, Part::Market, PRICE.into(), Duration::from_secs(20));
        assert_eq!(answer.await.unwrap(), PRICE);
    }
    assert!(!relay.seen.lock().is_empty() && !relay.has_seen(PRICE));

    for node in [a, b] {
        let members = node.cluster.report().members;
        assert!(members.iter().find_map(|member| member.link.as_ref()).unwrap().is_encrypted);
    }
}

#[tokio::test]
async fn nodes_that_can_encrypt_have_no_link_in_clear_text() {
    let (counts, _guard) = Counts::begin();
    let scene = Scene::start(Meddling::ResetsTls).await;

    counts.wait_for(REFUSED, "unencrypted", 3).await;
    assert!(failure_of(&scene.b, "clear text").await.fix.contains("must pass TLS"));
    scene.assert_never_linked();
}

#[tokio::test]
async fn relay_that_changes_a_hello_or_terminates_tls_breaks_the_proofs() {
    for meddling in [Meddling::FakesVersion, Meddling::TerminatesTls, Meddling::TerminatesBulkTls, Meddling::StripsTls]
    {
        let scene = Scene::start(meddling).await;
        failure_of(&scene.b, "secret").await;
        scene.assert_never_linked();
    }
}
