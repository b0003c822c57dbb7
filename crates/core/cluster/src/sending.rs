//! The packets that a node sends on a stream. The connection takes them straight from the outbox, without a task in between.

use std::{
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{
    StreamExt as _,
    stream::{self, Stream},
};
use parking_lot::Mutex;
use tickwire_proto::mesh::v1::Packet;
use tickwire_pubsub::ticks_every;
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};
use tokio_stream::wrappers::ReceiverStream;

use crate::{delay::Lag, heartbeat::HeartbeatSchedule, link::Link, outbox::Outbox, piggyback::Piggyback};

/// A peer that has not read anything for so many checks will not catch up.
const STALLED_CHECKS_MAX: u32 = 5;
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The sending end of a stream during the handshake. Dropping it ends the stream.
#[derive(Debug)]
pub(crate) struct Outgoing {
    pub(crate) handshake: mpsc::Sender<Packet>,
    link: oneshot::Sender<LinkStream>,
}

/// One of the two streams of a link.
#[derive(Debug)]
pub(crate) struct LinkStream {
    pub(crate) link: Arc<Link>,
    pub(crate) is_bulk: bool,
    /// The start of this node.
    pub(crate) started: Instant,
    pub(crate) lag: Arc<Mutex<Lag>>,
}

impl Outgoing {
    /// Also returns the packets for the connection.
    pub(crate) fn new() -> (Self, impl Stream<Item = Packet> + Send + 'static) {
        let (handshake, first) = mpsc::channel(1);
        let (link, linked) = oneshot::channel();
        let later = stream::once(linked).flat_map(stream::iter).flat_map(LinkStream::packets);
        let mut packets = ReceiverStream::new(first).chain(later).boxed();
        // Without the closure, the compiler cannot prove that tonic's futures are `Send`.
        (Self { handshake, link }, stream::poll_fn(move |context| packets.poll_next_unpin(context)))
    }

    /// Ends the handshake. Returns `false` if the connection is closed.
    pub(crate) fn continue_with(self, stream: LinkStream) -> bool {
        self.link.send(stream).is_ok()
    }
}

impl LinkStream {
    /// Queued messages and heartbeats, until the link is closed.
    fn packets(self) -> impl Stream<Item = Packet> {
        let Self { link, is_bulk, started, lag } = self;
        let lag_ms = move |now| lag.lock().at(now).as_millis().try_into().unwrap_or(u64::MAX);
        let mut heartbeats = match is_bulk {
            true => HeartbeatSchedule::bulk(started, Instant::now()),
            false => HeartbeatSchedule::urgent(started, Instant::now()),
        };
        // The timer may fire too early, because it costs less than one that follows each packet.
        let mut timer = Box::pin(tokio::time::sleep_until(heartbeats.next()));
        let mut piggyback = Piggyback::new();
        stream::poll_fn(move |context: &mut Context<'_>| {
            while timer.as_mut().poll(context).is_ready() {
                let heartbeat = heartbeats.heartbeat(Instant::now(), link.elapsed_us());
                timer.as_mut().reset(heartbeats.next());
                if let Some(heartbeat) = heartbeat {
                    let waited_ms = link.outbox(is_bulk).waited_ms();
                    let lag_ms = lag_ms(Instant::now());
                    return Poll::Ready(Some(Packet { sent_us: link.elapsed_us(), waited_ms, lag_ms, ..heartbeat }));
                }
            }
            let mut polled = piggyback.poll_next(link.outbox(is_bulk), context);
            if let Poll::Ready(Some(packet)) = &mut polled {
                let now = Instant::now();
                packet.sent_us = link.elapsed_us();
                packet.lag_ms = lag_ms(now);
                link.count_sent(packet);
                heartbeats.sent(now);
                // The packet may have ended a rest.
                if is_bulk && timer.deadline() > heartbeats.next() {
                    timer.as_mut().reset(heartbeats.next());
                }
            }
            polled
        })
    }
}

/// Returns when messages have waited in an outbox for too long, while none has left it.
pub(crate) async fn stalled(outboxes: [&Outbox; 2]) {
    let mut checks = ticks_every(CHECK_INTERVAL);
    loop {
        checks.tick().await;
        if outboxes.iter().any(|outbox| outbox.check_progress() > STALLED_CHECKS_MAX) {
            return;
        }
    }
}
