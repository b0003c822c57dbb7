//! The side of the core node: keeps relayed topics open for one link, and sends their messages.

use std::{
    future::{poll_fn, ready},
    sync::Arc,
};

use futures_util::{FutureExt as _, future::Shared};
use hashbrown::HashMap;
use parking_lot::Mutex;
use tickwire_access::{settings::SettingsHandle, topic_names::INTERNAL_PREFIX};
use tickwire_pubsub::{Delivery, Topic, requests::Handlers};
use tickwire_runtime::{lifecycle::Tasks, telemetry};
use tickwire_topics::reading::{
    Form, Opened, ReadError, ReadParams, ReadPermit,
    params::MAX_RATE_LONGEST,
    streams::{StreamRegistry, StreamSubscription},
    wait_for,
};
use tokio::sync::oneshot;
use tokio_util::sync::DropGuard;

use super::wire::{FirstValue, LeaveTopic, OpenTopic, TopicMessages};
use crate::links::Link;

/// The most relayed topics of one link. Each counts as a stream of this node.
const TOPICS_MAX: usize = 10_000;

/// The size from which a further message begins a new batch.
const BATCH_BYTES: usize = 64 << 10;

/// Resolves when this node has subscribed to a topic, or with the code of its refusal.
type Following = Shared<oneshot::Receiver<Result<(), &'static str>>>;

pub(crate) struct Relay {
    link: Arc<Link>,
    settings: SettingsHandle,
    streams: Arc<StreamRegistry>,
    tasks: Tasks,
    /// Removing an entry ends its task.
    topics: Mutex<HashMap<u64, (Following, DropGuard)>>,
}

impl Relay {
    /// Answers the requests of an edge node until its link ends.
    pub(crate) fn serve(
        link: Arc<Link>,
        settings: SettingsHandle,
        streams: Arc<StreamRegistry>,
        tasks: Tasks,
        handlers: &mut Handlers,
    ) {
        let relay = Arc::new(Self { link, settings, streams, tasks, topics: Mutex::default() });
        let opening = Arc::clone(&relay);
        handlers.serve(move |_, request: OpenTopic| opening.open(request));
        handlers.serve(move |_, LeaveTopic(id)| {
            relay.topics.lock().remove(&id);
            ready(())
        });
    }

    fn permit(&self, name: &str) -> Result<ReadPermit, &'static str> {
        let settings = self.settings.load();
        let location = settings.edge_node(&self.link.location);
        let permit = match name.strip_prefix(INTERNAL_PREFIX) {
            Some(name) => self.streams.catalog.permit_topic_type(&settings, location, name),
            None => self.streams.catalog.permit(&settings, location, name),
        };
        permit.map_err(|error| error.code())
    }

    /// Registers the topic before the future runs, because the next request may already leave it.
    fn open(self: &Arc<Self>, request: OpenTopic) -> impl Future<Output = Result<FirstValue, String>> + Send + use<> {
        let OpenTopic { id, name, form, limit, since } = request;
        let followed = self.permit(&name).and_then(|permit| Ok((self.follow(id, &name, &permit)?, permit)));
        let settings = self.settings.load();
        let read = async move {
            let (following, permit) = followed?;
            let params = ReadParams { since, ..permit.params_with(limit).map_err(|_| "invalid_params")? };
            following.await.unwrap_or(Err("busy"))?;
            let Opened { first, position, .. } =
                permit.read(&settings, form, params).await.map_err(|error| error.code())?;
            Ok(FirstValue { first, position })
        };
        let location = Arc::clone(&self.link.location);
        async move {
            read.await.map_err(|code: &'static str| {
                let cause = format_args!(
                    "{location:?} asks for {:?}",
                    telemetry::truncated(name.trim_start_matches(INTERNAL_PREFIX))
                );
                telemetry::refused(code, "topic of an edge location refused", &cause);
                code.to_owned()
            })
        }
    }

    fn follow(self: &Arc<Self>, id: u64, name: &Topic, permit: &ReadPermit) -> Result<Following, &'static str> {
        let mut topics = self.topics.lock();
        if let Some((following, _)) =
            topics.get(&id).filter(|(following, _)| !matches!(following.peek(), Some(Ok(Err(_)))))
        {
            return Ok(following.clone());
        }
        if topics.len() >= TOPICS_MAX {
            return Err("too_many_topics");
        }
        let (report, following) = oneshot::channel();
        let following = following.shared();
        let ended = self.link.ended.child_token();
        topics.insert(id, (following.clone(), ended.clone().drop_guard()));
        let task = Box::pin(Arc::clone(self).run(id, name.clone(), permit.clone(), report));
        self.tasks.spawn("site topic", async move { _ = ended.run_until_cancelled(task).await });
        Ok(following)
    }

    async fn run(
        self: Arc<Self>,
        id: u64,
        name: Topic,
        permit: ReadPermit,
        report: oneshot::Sender<Result<(), &'static str>>,
    ) {
        let mut reloads = self.settings.reloads();
        let stream = self.subscribe(&permit).await;
        let _ = report.send(stream.as_ref().map(drop).map_err(ReadError::code));
        let Ok(mut stream) = stream else { return };
        let mut taken = Vec::new();
        while self.permit(&name).is_ok() {
            self.send(id, std::mem::take(&mut taken)).await;
            let polled = tokio::select! {
                Ok(()) = reloads.changed() => continue,
                polled = poll_fn(|context| stream.poll_next(context, &mut taken)) => polled,
            };
            if let Err(end) = polled {
                tracing::debug!(site = &*self.link.location, cause = end.as_str(), "a relayed topic has ended");
                break;
            }
        }
        self.link.tell(&TopicMessages::end(id)).await;
    }

    async fn subscribe(&self, permit: &ReadPermit) -> Result<StreamSubscription, ReadError> {
        let interval = Some(self.link.hello.interval.min(MAX_RATE_LONGEST)).filter(|interval| !interval.is_zero());
        let mut stream = StreamSubscription::new(&self.streams, None, "site", interval)?.without_max_age();
        wait_for(permit.name(), stream.add(permit, Form::Stream, None)).await?;
        Ok(stream)
    }

    /// Waits for the link. In the meantime, the stream conflates updates.
    async fn send(&self, id: u64, taken: Vec<Delivery>) {
        let mut taken = taken.into_iter().peekable();
        while taken.peek().is_some() {
            let mut batch = TopicMessages::new(id);
            let mut bytes = 0;
            while let Some(delivery) = taken.next_if(|_| bytes < BATCH_BYTES) {
                bytes += batch.push(&delivery);
            }
            self.link.tell(&batch).await;
        }
    }
}
