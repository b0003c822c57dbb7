//! Lets updates share the packets that answer forwarded quotes.
//!
//! Behind a load balancer, an owner answers each peer every few milliseconds. A packet costs both nodes far more than the few updates in it, so the
//! updates in between wait for the next answer. A link without frequent answers sends every update at once.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tickwire_proto::mesh::v1::{Packet, Run};
use tickwire_pubsub::{Lane, Part};
use tokio::time::{Instant, Sleep};

use crate::{outbox::Outbox, wire};

/// Answers are frequent if they are less than this apart on average. It is also the longest wait of an update.
const HOLD: Duration = Duration::from_millis(8);
/// The average follows about this many answers, so that a few which happen to come together delay no update.
const SMOOTHING: u32 = 16;
/// A longer pause counts as this long, so that the average soon recovers from it.
const PAUSE_MAX: Duration = Duration::from_millis(50);

pub(crate) struct Piggyback {
    last_answer: Instant,
    average_pause: Duration,
    timer: Pin<Box<Sleep>>,
    is_holding: bool,
}

impl Piggyback {
    pub(crate) fn new() -> Self {
        Self {
            last_answer: Instant::now(),
            average_pause: PAUSE_MAX,
            timer: Box::pin(tokio::time::sleep(HOLD)),
            is_holding: false,
        }
    }

    /// The next packet of an outbox. `None` once it is closed.
    pub(crate) fn poll_next(&mut self, outbox: &Outbox, context: &mut Context<'_>) -> Poll<Option<Packet>> {
        if self.is_holding && self.timer.as_mut().poll(context).is_ready() {
            self.is_holding = false;
            outbox.hold_updates(false);
        }
        let packet = ready!(outbox.poll_next(context));
        if packet.iter().flat_map(|packet| &packet.runs).any(answers_quotes) {
            let now = Instant::now();
            let pause = now - std::mem::replace(&mut self.last_answer, now);
            self.average_pause = (self.average_pause * (SMOOTHING - 1) + pause.min(PAUSE_MAX)) / SMOOTHING;
            if self.average_pause < HOLD {
                self.timer.as_mut().reset(now + HOLD);
                self.is_holding = true;
                outbox.hold_updates(true);
            }
        }
        Poll::Ready(packet)
    }
}

fn answers_quotes(run: &Run) -> bool {
    run.answer > 0 && run.lane == wire::lane_number(Lane::Ingest) && run.part == wire::part_number(Part::Market)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::outbox::{Kind, QueuedMessage};

    /// Queues messages at these milliseconds, and returns those at which packets leave.
    async fn departures(messages: &[(u64, &str)]) -> Vec<u128> {
        let outbox = Arc::new(Outbox::default());
        let start = Instant::now();
        let mut connection = tokio::task::JoinSet::new();
        let polled = Arc::clone(&outbox);
        connection.spawn(async move {
            let mut piggyback = Piggyback::new();
            let mut times = Vec::new();
            while std::future::poll_fn(|context| piggyback.poll_next(&polled, context)).await.is_some() {
                times.push(start.elapsed().as_millis());
            }
            times
        });
        for &(at, name) in messages {
            tokio::time::sleep_until(start + Duration::from_millis(at)).await;
            let message = QueuedMessage::new(wire::part_number(Part::Market), Kind::Message, "body".into());
            let queued = match name {
                "answer" => outbox.push(Lane::Ingest, QueuedMessage { kind: Kind::Answer(at), ..message }),
                "updates" => outbox.push(Lane::Publish, QueuedMessage { is_batch: true, weight: 400, ..message }),
                _ => outbox.push(Lane::Publish, message),
            };
            queued.unwrap();
        }
        tokio::time::sleep(HOLD * 10).await;
        outbox.close();
        connection.join_next().await.unwrap().unwrap()
    }

    /// The same after a second with an answer in each interval.
    async fn departures_after_answers(interval_ms: usize, messages: &[(u64, &str)]) -> Vec<u128> {
        let answers = (1..=1000).rev().step_by(interval_ms).map(|at| (at, "answer"));
        let mut all: Vec<_> = answers.chain(messages.iter().map(|&(at, name)| (1000 + at, name))).collect();
        all.sort_unstable();
        departures(&all).await.into_iter().filter(|at| *at > 1000).map(|at| at - 1000).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn updates_wait_only_between_frequent_answers() {
        let messages = [(1, "answer"), (5, "answer"), (6, "updates"), (9, "answer"), (10, "updates"), (20, "updates")];
        assert_eq!(departures_after_answers(5, &messages).await, [1, 5, 9, 17, 20]);
        assert_eq!(departures_after_answers(10, &messages).await, [1, 5, 6, 9, 10, 20]);
    }

    #[tokio::test(start_paused = true)]
    async fn other_messages_and_many_updates_leave_at_once() {
        let messages = [(1, "answer"), (2, "answer"), (3, "chat"), (4, "updates"), (5, "updates"), (6, "updates")];
        assert_eq!(departures_after_answers(5, &messages).await, [1, 2, 3, 6]);
    }
}
