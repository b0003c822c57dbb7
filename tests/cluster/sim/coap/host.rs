//! The program around a gateway. The credential of a client is its name, and everybody may do everything.

use std::{
    collections::BTreeSet,
    future::ready,
    net::SocketAddr,
    num::NonZeroU32,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{
    StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use tickwire_broker::{Credential, Filter, Message, Route, SessionId};
use tickwire_coap::{Followed, Host, LiveTopic, Peer, Permit, Refusal, RefusalKind};
use tickwire_pubsub::{MemberState, Members as _};

use super::messages::number_in;
use crate::broker::{ledger::Run, node::Node};

/// The credential of this client is valid for a few seconds at each node.
pub(super) const GUEST: &str = "guest";

/// A ticker or a room ends after so many messages.
const LIVE_MESSAGES: usize = 10;

type Answer<T> = BoxFuture<'static, Result<T, Refusal>>;

pub(super) struct SimHost {
    run: Arc<Run>,
    node: Arc<Node>,
    /// The numbers of the messages that this node has published.
    published: Mutex<BTreeSet<u64>>,
}

struct Feed(BoxStream<'static, Bytes>);

impl LiveTopic for Feed {
    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, Refusal>> {
        self.0.poll_next_unpin(context).map(|next| next.ok_or_else(|| RefusalKind::Busy.because("the topic has ended")))
    }
}

fn name_in(credential: &Credential) -> &str {
    credential.downcast_ref::<String>().unwrap()
}

fn some_payload(run: &Run) -> Bytes {
    vec![b'q'; [1, 100, 1_500][run.index(3)]].into()
}

impl SimHost {
    pub(super) fn new(run: &Arc<Run>, node: &Arc<Node>) -> Self {
        Self { run: Arc::clone(run), node: Arc::clone(node), published: Mutex::default() }
    }

    /// An answer that may take some milliseconds.
    fn soon<T: Send + 'static>(&self, answer: T) -> Answer<T> {
        let run = Arc::clone(&self.run);
        Box::pin(async move {
            run.pause(0..3).await;
            Ok(answer)
        })
    }
}

impl Host for SimHost {
    fn fill_random(&self, bytes: &mut [u8]) {
        bytes.fill_with(|| self.run.number(0..256).to_le_bytes()[0]);
    }

    fn unix_us(&self) -> i64 {
        self.run.unix_us()
    }

    fn node(&self) -> u64 {
        self.node.id.incarnation
    }

    fn is_serving(&self, node: u64) -> bool {
        let view = self.node.links.view();
        view.members().iter().any(|it| it.node.incarnation == node && it.linked && it.state != MemberState::Draining)
    }

    fn identify(&self, secret: &str, _: SocketAddr) -> Answer<Credential> {
        self.soon(Arc::new(secret.to_owned()) as Credential)
    }

    fn anonymous(&self) -> Option<Credential> {
        Some(Arc::new(String::new()))
    }

    fn session_id(&self, credential: &Credential, client_id: &str) -> SessionId {
        SessionId { owner: name_in(credential).into(), client_id: client_id.into() }
    }

    fn name_of<'a>(&self, credential: &'a Credential) -> Option<&'a str> {
        Some(name_in(credential))
    }

    fn valid_for(&self, credential: &Credential) -> Option<Duration> {
        (name_in(credential) == GUEST).then_some(Duration::from_secs(3))
    }

    fn save(&self, credential: &Credential) -> Vec<u8> {
        name_in(credential).into()
    }

    fn restore(&self, saved: &[u8]) -> Option<Credential> {
        Some(Arc::new(String::from_utf8(saved.to_vec()).unwrap()))
    }

    fn pace_login(&self, _: SocketAddr) -> Result<(), Refusal> {
        Ok(())
    }

    fn admit(&self, _: &Credential, _: Peer) -> Result<Option<Permit>, Refusal> {
        Ok(None)
    }

    fn requests_per_second(&self) -> Option<NonZeroU32> {
        NonZeroU32::new(1_000)
    }

    fn route(&self, _: &Credential, filter: &Filter) -> Result<Route, Refusal> {
        let is_live = ["ticker/", "room/"].iter().any(|prefix| filter.levels().starts_with(prefix));
        Ok(if is_live { Route::Gateway } else { Route::Session })
    }

    fn newest(&self, _: &Credential, _: &Filter) -> Answer<Option<Bytes>> {
        self.soon(Some(some_payload(&self.run)))
    }

    fn follow(&self, _: &Credential, filter: &Filter) -> Answer<Followed> {
        let is_ticker = filter.levels().starts_with("ticker/");
        let messages = stream::repeat(Arc::clone(&self.run)).take(LIVE_MESSAGES).then(|run| async move {
            run.pause(0..300).await;
            some_payload(&run)
        });
        let first = is_ticker.then(|| some_payload(&self.run));
        self.soon(Followed { first, is_ticker, topic: Box::new(Feed(messages.boxed())) })
    }

    fn may_publish(&self, _: &Credential, _: &str) -> Result<(), Refusal> {
        Ok(())
    }

    fn publish(&self, _: &Credential, message: Message, _: Option<&str>, _: SocketAddr) -> Answer<()> {
        if message.topic.starts_with('$') {
            return Box::pin(ready(Err(RefusalKind::Forbidden.because("the topic belongs to the server"))));
        }
        if let Some(number) = number_in(&message.payload) {
            assert!(self.published.lock().insert(number), "message {number} is published twice at {}", self.node.id);
        }
        let published = self.node.broker.publish(message);
        Box::pin(async move { Ok(published.result().await.map(drop)?) })
    }

    fn refused(&self, address: SocketAddr, refusal: &Refusal) {
        self.run.tell(format_args!("{} refuses {address}: {refusal}", self.node.id));
    }

    fn warn(&self, address: SocketAddr, _: &'static str, what: &'static str) {
        self.run.tell(format_args!("{} warns of {address}: {what}", self.node.id));
    }
}
