//! A relay without the secret that tries to make two nodes talk in clear text.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

use tickwire_cluster::EncryptionMutation;
use tickwire_faults::mutate;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional},
    task::JoinSet,
};
use turmoil::net::{TcpListener, TcpStream};

use crate::{
    for_each_seed,
    simulation::{PORT, Simulation},
};

/// Passes connections on to the machine `b`.
#[derive(Default)]
struct Relay {
    passes_tls: AtomicBool,
    clear_connections: AtomicUsize,
}

impl Relay {
    async fn run(self: Arc<Self>) -> turmoil::Result {
        let listener = TcpListener::bind(("0.0.0.0", PORT)).await?;
        let mut connections = JoinSet::new();
        loop {
            let (near, _) = listener.accept().await?;
            connections.spawn(Arc::clone(&self).carry(near));
        }
    }

    async fn carry(self: Arc<Self>, mut near: TcpStream) -> std::io::Result<()> {
        const TLS_HANDSHAKE: u8 = 22;
        let first = near.read_u8().await?;
        if first != TLS_HANDSHAKE {
            self.clear_connections.fetch_add(1, Ordering::Relaxed);
        } else if !self.passes_tls.load(Ordering::Relaxed) {
            return Ok(());
        }

        let mut far = TcpStream::connect(("b", PORT)).await?;
        far.write_u8(first).await?;
        copy_bidirectional(&mut near, &mut far).await.map(drop)
    }
}

fn relay_resets_tls(seed: u64) {
    let mut sim = Simulation::new(seed);
    let relay = Arc::<Relay>::default();
    let shared = Arc::clone(&relay);
    sim.network.host("relay", move || Arc::clone(&shared).run());
    sim.start_advertising("relay", "b", "b", &[]);
    sim.start_advertising("nowhere", "a", "a", &["relay"]);
    sim.run_for(Duration::from_millis(10));

    sim.run_until("a has tried clear text several times", |sim| {
        assert!(!sim.is_linked("a", "b") && !sim.is_linked("b", "a"), "the nodes talk in clear text");
        relay.clear_connections.load(Ordering::Relaxed) > 5
    });

    relay.passes_tls.store(true, Ordering::Relaxed);
    sim.run_until_agreed(2);
    assert!(sim.link_to("a", "b").unwrap().is_encrypted);
}

#[test]
fn nodes_link_only_when_tls_gets_through() {
    for_each_seed(relay_resets_tls);
}

#[test]
fn each_mutation_of_encryption_is_found() {
    for mutation in EncryptionMutation::ALL {
        let _active = mutate(*mutation);
        let failure = std::panic::catch_unwind(|| relay_resets_tls(0)).unwrap_err();
        assert_eq!(failure.downcast_ref::<&str>(), Some(&"the nodes talk in clear text"));
    }
}
