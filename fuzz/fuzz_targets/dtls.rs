//! The datagrams of a DTLS client that has no key: it gets no connection and at most three times its bytes, and its handshake ends.
//!
//! Each datagram follows a byte with its length. An empty one lets a second pass.
#![no_main]

use std::{
    any::Any,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use libfuzzer_sys::fuzz_target;
use tickwire_coap::dtls::{DtlsEvent, DtlsLimits, DtlsListener};

const LIMITS: DtlsLimits = DtlsLimits { handshakes: 1, connections: 1, silent_after: Duration::from_secs(100) };

/// Stands for the last cookie of the server, which no input can know.
const COOKIE: [u8; 32] = [b'C'; 32];

struct Port {
    listener: DtlsListener,
    now: Instant,
    cookie: [u8; 32],
    received_bytes: usize,
    sent_bytes: usize,
}

fn find_key(name: &str) -> Option<(Vec<u8>, Arc<dyn Any + Send + Sync>)> {
    if name == "meter" { Some((b"the secret of the meter".to_vec(), Arc::new(()))) } else { None }
}

fuzz_target!(|data: &[u8]| {
    let now = Instant::now();
    let listener = DtlsListener::new(LIMITS, Box::new(find_key), now);
    let mut port = Port { listener, now, cookie: COOKIE, received_bytes: 0, sent_bytes: 0 };
    let mut rest = data;
    while let Some((len, after)) = rest.split_first() {
        let (datagram, after) = after.split_at(after.len().min(usize::from(*len)));
        if datagram.is_empty() {
            port.wait(1);
        } else {
            port.receive(datagram.to_vec());
        }
        rest = after;
    }
    port.wait(301);
    port.listener.tick(port.now + Duration::from_secs(60));
    assert!(port.listener.next_event().is_none(), "a handshake has outlived its time");
});

impl Port {
    fn receive(&mut self, mut datagram: Vec<u8>) {
        if let Some(position) = datagram.windows(COOKIE.len()).position(|part| part == COOKIE) {
            datagram[position..][..COOKIE.len()].copy_from_slice(&self.cookie);
        }
        self.received_bytes += datagram.len();
        self.listener.receive(SocketAddr::from(([192, 0, 2, 1], 5684)), 0, &datagram, self.now);
        self.take_events();
    }

    fn wait(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        self.listener.tick(self.now);
        self.take_events();
    }

    fn take_events(&mut self) {
        /// The first byte after the header of the record.
        const HELLO_VERIFY_REQUEST: u8 = 3;
        while let Some(event) = self.listener.next_event() {
            match event {
                DtlsEvent::Send(_, datagram) => {
                    self.sent_bytes += datagram.len();
                    if let (Some(&HELLO_VERIFY_REQUEST), Some(cookie)) = (datagram.get(13), datagram.last_chunk()) {
                        self.cookie = *cookie;
                    }
                }
                DtlsEvent::Refused(..) => {}
                other => panic!("a client without a key causes {other:?}"),
            }
        }
        assert!(self.sent_bytes <= 3 * self.received_bytes, "{} bytes for {}", self.sent_bytes, self.received_bytes);
    }
}
