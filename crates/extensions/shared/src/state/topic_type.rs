//! Lets every protocol read states.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tickwire_access::topic_names::CUSTOM_STATE_PREFIX;
use tickwire_market::{Answer, Since};
use tickwire_pubsub::Topic;
use tickwire_topics::reading::{GrpcMessage, OpenRequest, Opened, Opening, ReadError, TopicType};

use super::{StateGuard, StateSnapshot, States, protobuf};
use crate::settings::StateConfig;

#[derive(Debug)]
pub struct StateTopicType(pub Arc<States>);

impl TopicType for StateTopicType {
    fn open(&self, OpenRequest { settings, permit, params, .. }: OpenRequest<'_>) -> Opening {
        let name = permit.name();
        // The states of custom code have no channel rule, and nobody else gets a permit for them.
        let own_tick = || name.starts_with(CUSTOM_STATE_PREFIX).then_some(StateConfig::DEFAULT.tick);
        let tick = StateConfig::of(settings, name).map(|rule| rule.tick).or_else(own_tick);
        let Some(tick) = tick.filter(|_| !settings.is_closed_to_edge_node(name)) else {
            return Answer::Ready(Err(ReadError::forbidden(name)));
        };
        let opened = |guard, StateSnapshot { reply, position, stale }| {
            Ok(Opened { status: stale, ..Opened::new(reply, position, guard) })
        };
        self.0.open(name, tick, params.since, opened).unwrap_or(Answer::Ready(Err(ReadError::TooManyStates)))
    }

    fn to_protobuf(&self, _: &str, event: Option<&str>, json: &Bytes) -> Option<GrpcMessage> {
        if event.is_some() { protobuf::event(json) } else { protobuf::snapshot(json) }
    }
}

impl States {
    /// Reads a state as soon as this node can show it. `None` if the node has too many states.
    pub(super) fn open<T>(
        self: &Arc<Self>,
        name: &Topic,
        tick: Duration,
        since: Option<Since>,
        opened: impl FnOnce(StateGuard, StateSnapshot) -> T + Send + 'static,
    ) -> Option<Answer<T>> {
        let guard = self.enter(name)?;
        guard.read(|state| state.sent.set_tick(tick));
        let caught_up = guard.caught_up(since.as_ref());
        let ready = self.ready(guard.topic());
        let read = move || {
            let snapshot = StateSnapshot::read(&guard, since.as_ref());
            opened(guard, snapshot)
        };
        if let (Answer::Ready(()), None) = (&ready, &caught_up) {
            return Some(Answer::Ready(read()));
        }
        Some(Answer::Waiting(Box::pin(async move {
            ready.wait().await;
            if let Some(caught_up) = caught_up {
                caught_up.await;
            }
            read()
        })))
    }
}
