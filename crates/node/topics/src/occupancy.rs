//! The `occupancy` kind: reports whether anyone is on other topics, in the whole cluster.
//!
//! The topic `occupancy:room:42` reports on one topic, `occupancy:room:*` on all topics that begin with `room:`.
//! `tickwire_presence` sends the events.

use serde_json::json;
use tickwire_access::settings::SettingsHandle;
use tickwire_market::Answer;
use tickwire_presence::{OCCUPANCY_PREFIX, Presence, filter_occupancy};
use tickwire_pubsub::Topic;

use crate::reading::{Form, OpenRequest, Opened, Opening, ReadError, ReadParams, TopicType};

/// Keeps occupancy events from the clients of a catch-all channel rule, who must not learn which topics are in use.
/// Custom code can track presence without any rule for `occupancy:*`, so a catch-all may match these names.
pub fn hide_from_catch_all(presence: &Presence, settings: SettingsHandle) {
    let first_word = OCCUPANCY_PREFIX.trim_end_matches(':');
    filter_occupancy(presence, move |name| {
        settings.load().channel_of(name).is_none_or(|channel| channel.rule.pattern.to_string().starts_with(first_word))
    });
}

#[derive(Debug)]
pub struct OccupancyTopicType(pub Presence);

impl TopicType for OccupancyTopicType {
    fn read_params(&self, _: &[u8]) -> Result<ReadParams, String> {
        Ok(ReadParams::default())
    }

    fn open(&self, OpenRequest { permit, form, .. }: OpenRequest<'_>) -> Opening {
        if form == Form::Stream {
            return Answer::Ready(Ok(Opened::default()));
        }
        let Some(subject) = permit.name().strip_prefix(OCCUPANCY_PREFIX) else {
            return Answer::Ready(Err(ReadError::unmatched(permit.name())));
        };
        let reply = match Topic::new(subject) {
            Ok(topic) if !subject.ends_with('*') => json!({"occupied": self.0.is_occupied(&topic)}),
            _ => json!({}),
        };
        Answer::Ready(Ok(Opened { first: Some(reply.to_string().into()), ..Opened::default() }))
    }
}
