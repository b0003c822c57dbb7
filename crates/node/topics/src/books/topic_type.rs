//! The topic type of the views of books.

use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use serde_json::{Map, Value};
use tickwire_access::settings::Precedence;
use tickwire_config::topic_words::BOOK_PREFIX;
use tickwire_market::{Answer, Market, StaleReason, State};
use tickwire_pubsub::{Pattern, PubSub, Topic};
use tickwire_runtime::{lifecycle::Lifecycle, telemetry};

use super::{EVENT, ViewName, polling::Poller, views::TooManyViews, wire};
use crate::{
    reading::GrpcMessage,
    reading::{OpenRequest, Opened, Opening, ReadError, ReadPermit, Subject, TopicType, Updates},
};

#[derive(Debug)]
pub struct BookTopicType(Arc<Poller>);

/// One reader. The view ends with the last one.
#[derive(Debug)]
struct ReaderGuard {
    poller: Arc<Poller>,
    topic: Topic,
}

impl BookTopicType {
    pub fn start(market: &Market, pubsub: &PubSub, Lifecycle { backend, stop, .. }: &Lifecycle) -> Self {
        let poller = Arc::new(Poller::new(market.clone(), pubsub.clone()));
        let running = Arc::clone(&poller);
        let cancel = backend.cancelled().clone();
        backend.supervise("views of books", stop, move || Arc::clone(&running).run(cancel.clone()));
        Self(poller)
    }

    fn join(&self, permit: &ReadPermit) -> Result<Opening, ReadError> {
        let name = ViewName::parse(permit.name())?;
        let joined = self.0.views.lock().join(permit.topic(), name, Instant::now());
        let mut newest = joined.map_err(|error| {
            telemetry::refused(TooManyViews::CODE, "view of a book refused", &error);
            ReadError::unavailable(permit.name(), TooManyViews::CODE, error)
        })?;
        let guard = ReaderGuard { poller: Arc::clone(&self.0), topic: permit.topic().clone() };
        if let Some((view, position)) = newest.borrow().clone() {
            return Ok(Answer::Ready(Ok(Opened::new(view, position, guard))));
        }
        self.0.has_new_view.notify_one();
        Ok(Answer::Waiting(Box::pin(async move {
            let first = newest.wait_for(Option::is_some).await.ok().and_then(|newest| newest.clone());
            let (view, position) = first.expect("the guard keeps the view");
            Ok(Opened::new(view, position, guard))
        })))
    }
}

impl TopicType for BookTopicType {
    fn patterns(&self) -> Vec<(Pattern, Precedence)> {
        vec![(Pattern::Prefix(BOOK_PREFIX.into()), Precedence::Reserved)]
    }

    fn resolve(&self, name: &str) -> Result<Subject, ReadError> {
        Ok(Subject::Symbol(ViewName::parse(name)?.symbol))
    }

    fn open(&self, request: OpenRequest<'_>) -> Opening {
        self.join(request.permit).unwrap_or_else(|error| Answer::Ready(Err(error)))
    }

    fn updates(&self) -> Updates {
        Updates::Views
    }

    fn to_stale(&self, view: &[u8]) -> Option<(&'static str, Bytes)> {
        let mut view: Map<String, Value> = serde_json::from_slice(view).ok()?;
        view.insert("status".into(), State::Stale.as_str().into());
        view.insert("reason".into(), StaleReason::Unreachable.as_str().into());
        Some((EVENT, Value::Object(view).to_string().into()))
    }

    fn to_protobuf(&self, _: &str, _: Option<&str>, json: &Bytes) -> Option<GrpcMessage> {
        wire::message(json)
    }
}

impl Drop for ReaderGuard {
    fn drop(&mut self) {
        self.poller.views.lock().leave(&self.topic);
    }
}
