//! Moves the readers of a feed to other records, for an operator.

use std::time::Duration;

use futures_util::future::join_all;
use tickwire_connectors::Start;
use tokio::sync::oneshot;

use super::Feed;
use crate::SourceState;

/// The time for the readers to open their partitions again.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Tells the reader of a partition to continue elsewhere.
#[derive(Debug)]
pub(crate) struct Rewind {
    pub(crate) start: Start,
    /// Receives whether the reader has moved, which needs a partition with offsets.
    pub(crate) answer: Option<oneshot::Sender<bool>>,
}

impl Feed {
    pub(crate) async fn rewind(&self, start: Start) -> Result<String, String> {
        let state = self.status().state;
        if matches!(state, SourceState::Connecting | SourceState::Failing) {
            return Err(format!("the feed is {}; try again when it reads", state.name()));
        }
        let order = |partition: &u64| {
            let (answer, answered) = oneshot::channel();
            self.rewinds.send_modify(|orders| drop(orders.insert(*partition, Rewind { start, answer: Some(answer) })));
            tokio::time::timeout(TIMEOUT, answered)
        };
        let answers: Vec<_> = self.facts.lock().partitions.keys().map(order).collect();
        let partitions = answers.len();
        for answer in join_all(answers).await {
            match answer {
                Ok(Ok(true)) => {}
                Ok(Ok(false)) => return Err("only a stream of RabbitMQ keeps the messages that were read".to_owned()),
                Ok(Err(_)) | Err(_) => return Err("a partition has not moved yet; try again".to_owned()),
            }
        }
        Ok(format!("moved {partitions} of the partitions"))
    }

    /// Removes the order for a partition.
    pub(crate) fn take_rewind(&self, partition: u64) -> Option<Rewind> {
        let mut order = None;
        self.rewinds.send_if_modified(|orders| {
            order = orders.remove(&partition);
            false
        });
        order
    }
}
