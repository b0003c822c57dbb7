//! The task that sends the events of a watchlist as fast as its client reads them.

use std::{future::poll_fn, pin::pin, sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tickwire_channels::{ChannelHandle, HandleError, SocketInfo, unstable::ReadWindow};
use tickwire_pubsub::Payload;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::{access::gate, topics::watchlist::Watchlist};

/// A list that has waited this long for its client says that it is stale.
const WAIT_MAX: Duration = Duration::from_secs(2);

pub(super) struct Sender {
    pub(super) list: Arc<Mutex<Watchlist>>,
    pub(super) socket: Arc<SocketInfo>,
    pub(super) channel: ChannelHandle,
}

/// Whether the client gets its rows in time. It cannot tell by itself, because the replies to its heartbeats overtake a list that waits.
struct Punctuality<'a> {
    channel: &'a ChannelHandle,
    /// When all rows that are ready must have been sent. `None` after that has failed.
    deadline: Option<Instant>,
    is_stale: bool,
}

impl Sender {
    /// Runs until the channel ends. Each change wakes the task, so that it polls the list again.
    pub(super) async fn run(self, [mut edits, mut renewals, mut reloads]: [watch::Receiver<()>; 3]) {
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

    async fn send_events(&self) -> Result<(), HandleError> {
        let owner = gate::owner(&self.socket).ok_or(HandleError::Gone)?;
        let of_socket = owner.watchlists();
        let mut window = ReadWindow::new(self.channel.clone());
        let mut time = Punctuality { channel: &self.channel, deadline: None, is_stale: false };
        time.begin_round();
        loop {
            // The list has the turn while it writes an event, so no event waits for another list with old values or the rights of an old token.
            let turn = time.wait(of_socket.sending.lock()).await?;
            if !self.list.lock().has_ready_rows() {
                match time.begin_round() {
                    true => time.set_stale(false)?,
                    false => self.list.lock().catch_up(),
                }
            }
            let polled = poll_fn(|context| Poll::Ready(self.list.lock().poll_event(&owner.principal(), context))).await;
            if let Poll::Ready(event) = polled {
                // The other lists of this tick write their events first, so that a worker wakes up once for all of them.
                tokio::task::yield_now().await;
                time.wait(window.push("rows", Payload::Json(event))).await??;
                drop(turn);
                time.wait(window.opened()).await?;
            } else if !time.is_stale {
                drop(turn);
                woken().await;
                time.begin_round();
            }
        }
    }
}

impl Drop for Sender {
    /// If the task ends first, its client must join again instead of watching a frozen table.
    fn drop(&mut self) {
        self.channel.interrupt();
    }
}

impl Punctuality<'_> {
    async fn wait<T>(&mut self, client: impl Future<Output = T>) -> Result<T, HandleError> {
        let mut client = pin!(client);
        // Usually, there is no wait that would need a timer.
        if let Some(done) = (&mut client).now_or_never() {
            return Ok(done);
        }
        if let Some(deadline) = self.deadline
            && let Ok(done) = timeout_at(deadline, &mut client).await
        {
            return Ok(done);
        }
        self.deadline = None;
        self.set_stale(true)?;
        Ok(client.await)
    }

    /// Returns whether the last round has met its deadline.
    fn begin_round(&mut self) -> bool {
        self.deadline.replace(Instant::now() + WAIT_MAX).is_some()
    }

    fn set_stale(&mut self, is_stale: bool) -> Result<(), HandleError> {
        if std::mem::replace(&mut self.is_stale, is_stale) == is_stale {
            return Ok(());
        }
        let status = if is_stale { r#"{"state":"stale"}"# } else { r#"{"state":"ok"}"# };
        self.channel.push("status", Payload::Json(Bytes::from(status)))
    }
}

/// Waits until the task is woken, for whatever reason.
fn woken() -> impl Future<Output = ()> {
    let mut has_waited = false;
    poll_fn(move |_| if std::mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending })
}
