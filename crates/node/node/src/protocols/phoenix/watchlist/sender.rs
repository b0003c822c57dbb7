//! The task that sends the events of a watchlist as fast as its client reads them.

use std::{future::poll_fn, pin::pin, sync::Arc, task::Poll};

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tickwire_access::gate;
use tickwire_channels::{ChannelHandle, HandleError, ReadWindow, SocketInfo};
use tickwire_pubsub::Payload;
use tickwire_topics::{
    reading::progress::{Advance, GREETING_PAUSE},
    watchlist::{ListEvent, Pace, Watchlist},
};
use tokio::{sync::watch, time::timeout_at};

pub(super) struct Sender {
    pub(super) list: Arc<Mutex<Watchlist>>,
    pub(super) pace: Pace,
    pub(super) has_clock: bool,
    pub(super) socket: Arc<SocketInfo>,
    pub(super) channel: ChannelHandle,
}

impl Sender {
    /// Runs until the channel ends. Each change wakes the task, so that it polls the list again.
    pub(super) async fn run(mut self, [mut edits, mut renewals, mut reloads]: [watch::Receiver<()>; 3]) {
        let changes = async {
            loop {
                tokio::select! {
                    edited = edits.changed() => if edited.is_err() { return },
                    Ok(()) = renewals.changed() => {}
                    Ok(()) = reloads.changed() => {}
                }
            }
        };
        tokio::select! {
            biased;
            () = changes => {}
            _ = self.send_events() => {}
        }
    }

    async fn send_events(&mut self) -> Result<(), HandleError> {
        let socket = Arc::clone(&self.socket);
        let owner = gate::owner(&socket).ok_or(HandleError::Gone)?;
        let of_socket = owner.watchlists();
        let mut window = ReadWindow::new(self.channel.clone());
        if self.has_clock {
            self.push(ListEvent::Clock(Advance::default()))?;
            tokio::time::sleep(GREETING_PAUSE).await;
        }

        loop {
            // The lists of a socket take turns, and a list builds its event only once it has the turn. Otherwise the
            // event could wait behind another list, and then be sent with old values or under the permissions of an old
            // token.
            let turn = self.wait(of_socket.sending.lock()).await?;
            let polled =
                poll_fn(|context| Poll::Ready(self.pace.poll(&mut self.list.lock(), &owner.principal(), context)));
            let Poll::Ready(event) = polled.await else {
                drop(turn);
                woken().await;
                continue;
            };

            // The other lists of this tick write their events first, so that a worker wakes up once for all of them.
            tokio::task::yield_now().await;
            let (name, payload) = event.into_json();
            self.wait(window.push(name, Payload::Json(payload))).await??;
            drop(turn);
            self.wait(window.opened()).await?;
        }
    }

    /// Tells the client that its list is stale if the wait is too long.
    async fn wait<T>(&mut self, client: impl Future<Output = T>) -> Result<T, HandleError> {
        let mut client = pin!(client);
        // Usually, there is no wait that would need a timer.
        if let Some(done) = (&mut client).now_or_never() {
            return Ok(done);
        }

        if let Some(deadline) = self.pace.wait_for_client() {
            if let Ok(done) = timeout_at(deadline.into(), &mut client).await {
                return Ok(done);
            }
            let stale = self.pace.mark_stale();
            self.push(stale)?;
        }
        Ok(client.await)
    }

    /// Sends a short event without waiting for the client.
    fn push(&self, event: ListEvent) -> Result<(), HandleError> {
        let (name, payload) = event.into_json();
        self.channel.push(name, Payload::Json(payload))
    }
}

impl Drop for Sender {
    /// If the task ends first, its client must join again instead of watching a frozen table.
    fn drop(&mut self) {
        self.channel.interrupt();
    }
}

/// Waits until the task is woken, for whatever reason.
fn woken() -> impl Future<Output = ()> {
    let mut has_waited = false;
    poll_fn(move |_| if std::mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending })
}
