//! The topic type of rooms, for clients that only read. Only a join reply has the history.

use std::{sync::Arc, time::Instant};

use tickwire_market::Answer;
use tickwire_pubsub::Topic;
use tickwire_rooms::JoinedHistory;

use super::{Rooms, join_reply};
use crate::reading::{Form, Interrupt, OpenRequest, Opened, Opening, ReadError, ReadParams, TopicType};

#[derive(Debug)]
pub struct RoomTopicType {
    pub rooms: Arc<Rooms>,
    /// A single node misses no message, so its streams need not be members.
    pub is_single_node: bool,
}

impl TopicType for RoomTopicType {
    fn read_params(&self, _: &[u8]) -> Result<ReadParams, String> {
        Ok(ReadParams::default())
    }

    fn open(&self, OpenRequest { settings, permit, form, new_interrupt, .. }: OpenRequest<'_>) -> Opening {
        let room = permit.name().clone();
        let history = settings.room_rule(&room).map_or(0, |rule| rule.history);
        let rooms = Arc::clone(&self.rooms);
        match form {
            // The device's subscription is already confirmed, and a join would skip the messages since then.
            Form::Retained => {
                let lease = rooms.subscribe(history, &room, Instant::now()).map(|guard| Box::new(guard) as _);
                Answer::Ready(Ok(Opened { lease, ..Opened::default() }))
            }
            Form::Value if history == 0 => Answer::Ready(Ok(Opened::default())),
            Form::Value => Answer::Waiting(Box::pin(last_message(rooms, history, room))),
            Form::Stream | Form::Observation if self.is_single_node => Answer::Ready(Ok(Opened::default())),
            Form::Reply | Form::Stream | Form::Observation => {
                Answer::Waiting(Box::pin(join(rooms, history, room, form, new_interrupt())))
            }
        }
    }
}

async fn join(
    rooms: Arc<Rooms>,
    history: usize,
    room: Topic,
    form: Form,
    interrupt: Interrupt,
) -> Result<Opened, ReadError> {
    rooms.known(history, &room).await;
    let read = move |history: Option<JoinedHistory<'_>>| {
        let position = history.as_ref().and_then(JoinedHistory::floor);
        let first = (form == Form::Reply).then(|| join_reply(history).0.bytes().clone());
        Opened { first, position, ..Opened::default() }
    };
    let (opened, guard) = rooms.rules.join(history, &room, Instant::now(), interrupt, read).wait().await;
    Ok(Opened { lease: Some(Box::new(guard)), ..opened })
}

async fn last_message(rooms: Arc<Rooms>, history: usize, room: Topic) -> Result<Opened, ReadError> {
    if !rooms.knows(history, &room) {
        return Err(ReadError::unavailable(&room, "busy", "the node waits for the other nodes of its cluster"));
    }
    let last = rooms.rules.recent(history, &room).await.pop();
    Ok(Opened { first: last.map(|entry| entry.payload), ..Opened::default() })
}
