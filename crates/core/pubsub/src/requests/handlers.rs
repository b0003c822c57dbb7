//! Passes requests, notices and events of links to the subsystems that have registered for them.

use std::{collections::BTreeMap, fmt, sync::Arc};

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};

use super::{Notice, Request, encode_answer, envelope};
use crate::{NodeId, Part, View, metrics};

/// Returns `None` if the request cannot be decoded.
type RequestHandler = Box<dyn Fn(&NodeId, Bytes) -> Option<BoxFuture<'static, Bytes>> + Send + Sync>;
/// Returns `None` if the notice cannot be decoded.
type NoticeHandler = Box<dyn Fn(&NodeId, Bytes) -> Option<()> + Send + Sync>;
type Watcher<T> = Box<dyn Fn(&T) + Send + Sync>;

/// The functions that receive messages from the servers of other nodes. They are all registered before the first link. None of them may block.
#[derive(Default)]
pub struct Handlers {
    requests: BTreeMap<u32, RequestHandler>,
    notices: BTreeMap<u32, NoticeHandler>,
    on_linked: Vec<Watcher<NodeId>>,
    on_unlinked: Vec<Watcher<NodeId>>,
    on_view_changed: Vec<Watcher<Arc<View>>>,
}

impl Handlers {
    /// Answers one kind of request. The handler is called in the order of arrival in a lane. It must make its changes before it returns the future.
    ///
    /// # Panics
    /// If another request has the same number. The node then does not start.
    pub fn serve<R, F>(&mut self, handler: impl Fn(&NodeId, R) -> F + Send + Sync + 'static)
    where
        R: Request,
        F: Future<Output = R::Answer> + Send + 'static,
    {
        let handler: RequestHandler = Box::new(move |from, body| {
            let answer = handler(from, R::decode(body)?);
            Some(Box::pin(async move { encode_answer::<R>(&answer.await) }))
        });
        assert!(self.requests.insert(R::NUMBER, handler).is_none(), "two requests have the number {}", R::NUMBER);
    }

    /// Receives one kind of notice, in the order of arrival in its lane.
    ///
    /// # Panics
    /// If another notice has the same number. The node then does not start.
    pub fn receive<N: Notice>(&mut self, handler: impl Fn(&NodeId, N) + Send + Sync + 'static) {
        let handler: NoticeHandler = Box::new(move |from, body| N::decode(body).map(|notice| handler(from, notice)));
        assert!(self.notices.insert(N::NUMBER, handler).is_none(), "two notices have the number {}", N::NUMBER);
    }

    /// Calls a function for each new link, before any of its messages.
    pub fn on_linked(&mut self, watcher: impl Fn(&NodeId) + Send + Sync + 'static) {
        self.on_linked.push(Box::new(watcher));
    }

    /// Calls a function for each broken link, after all of its messages.
    pub fn on_unlinked(&mut self, watcher: impl Fn(&NodeId) + Send + Sync + 'static) {
        self.on_unlinked.push(Box::new(watcher));
    }

    /// Calls a function whenever the set of live nodes changes, or the state of a member.
    pub fn on_view_changed(&mut self, watcher: impl Fn(&Arc<View>) + Send + Sync + 'static) {
        self.on_view_changed.push(Box::new(watcher));
    }

    /// Answers a request. An unknown or malformed one is counted, and gets an empty answer.
    pub fn request(&self, from: &NodeId, request: Bytes) -> BoxFuture<'static, Bytes> {
        let answer = envelope::open(request).and_then(|(number, body)| self.requests.get(&number)?(from, body));
        answer.unwrap_or_else(|| {
            metrics::skipped_message(from, Part::Server, &"unknown or malformed request");
            Box::pin(ready(Bytes::new()))
        })
    }

    /// Takes a notice. An unknown or malformed one is counted and skipped.
    pub fn notice(&self, from: &NodeId, notice: Bytes) {
        if envelope::open(notice).and_then(|(number, body)| self.notices.get(&number)?(from, body)).is_none() {
            metrics::skipped_message(from, Part::Server, &"unknown or malformed notice");
        }
    }

    /// Reports a new link, in the order of registration.
    pub fn linked(&self, peer: &NodeId) {
        tell(&self.on_linked, peer);
    }

    /// Reports a broken link, in the order of registration.
    pub fn unlinked(&self, peer: &NodeId) {
        tell(&self.on_unlinked, peer);
    }

    /// Reports a new view, in the order of registration.
    pub fn view_changed(&self, view: &Arc<View>) {
        tell(&self.on_view_changed, view);
    }
}

fn tell<T>(watchers: &[Watcher<T>], subject: &T) {
    for watcher in watchers {
        watcher(subject);
    }
}

impl fmt::Debug for Handlers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handlers")
            .field("requests", &self.requests.keys())
            .field("notices", &self.notices.keys())
            .finish_non_exhaustive()
    }
}
