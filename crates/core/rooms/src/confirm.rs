//! Makes sure that a second node has a message before it is acknowledged. Otherwise a crash of the home would lose it without a trace.

use std::{fmt, time::Duration};

use futures_util::{
    FutureExt as _, StreamExt as _,
    future::{BoxFuture, Shared},
    stream::FuturesUnordered,
};
use tickwire_faults::mutated;
use tickwire_pubsub::{NodeId, Stamp, Topic, requests::PeerClient};

use super::{
    PublishError, RoomMutation, Rooms,
    cluster::Cluster,
    positions::Range,
    publish::SentMessage,
    wire::{Coverage, RoomNews},
};

/// How long the usual witness may take before all followers are asked.
const WITNESS_TIMEOUT: Duration = Duration::from_millis(300);

/// How long they may take. A node that has forwarded the message should get the result before its own deadline.
const FOLLOWERS_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The follower that has the messages. `None` if no follower has members any more.
type Witness = Result<Option<NodeId>, PublishError>;

/// The request for the messages of an epoch up to a position. A room has one at a time, so that a busy room needs one for many messages.
#[derive(Clone)]
pub(super) struct Confirmation {
    until: Stamp,
    witness: Shared<BoxFuture<'static, Witness>>,
}

impl Confirmation {
    fn covers(&self, stamp: Stamp) -> bool {
        self.until.epoch == stamp.epoch && self.until.seq >= stamp.seq
    }
}

impl fmt::Debug for Confirmation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Confirmation").field("until", &self.until).finish_non_exhaustive()
    }
}

impl Rooms {
    /// Waits until a follower has the message.
    pub(super) fn confirm(
        &self,
        cluster: &Cluster,
        SentMessage { room, stamp, mut followers }: SentMessage,
    ) -> impl Future<Output = Result<(), PublishError>> + Send + use<> {
        let peers = cluster.peers.clone();
        async move {
            while !mutated(RoomMutation::AcknowledgedAlone) {
                let confirmation = {
                    let mut state = room.state.lock();
                    let (_, replica) = state.parts();
                    let previous = replica.confirmation.as_ref();
                    match previous.filter(|previous| previous.covers(stamp) || previous.witness.peek().is_none()) {
                        Some(current) => current.clone(),
                        None => {
                            let usual = previous.and_then(|previous| previous.witness.peek()?.clone().ok()?);
                            let index = followers.iter().position(|node| Some(node) == usual.as_ref());
                            followers.swap(0, index.unwrap_or(0));
                            let newest = replica.last_stamped.map(|(newest, _)| newest);
                            let until = newest.filter(|newest| newest.epoch == stamp.epoch).unwrap_or(stamp);
                            let witness = find_witness(peers.clone(), room.topic.clone(), until, followers.clone());
                            let new = Confirmation { until, witness: witness.boxed().shared() };
                            replica.confirmation.insert(new).clone()
                        }
                    }
                };
                let is_mine = confirmation.covers(stamp);
                let witness = confirmation.witness.await;
                if is_mine {
                    return witness.map(drop);
                }
            }
            Ok(())
        }
    }
}

/// Asks the first follower, and all of them if it does not confirm.
async fn find_witness(peers: PeerClient, topic: Topic, until: Stamp, followers: Vec<NodeId>) -> Witness {
    let known = [Range { epoch: until.epoch, first: 1, last: until.seq }].into_iter().collect();
    let request = RoomNews::Sent { topic, known };
    let mut result = Ok(None);
    for (nodes, timeout) in [(&followers[..1], WITNESS_TIMEOUT), (&followers[..], FOLLOWERS_TIMEOUT)] {
        result = Ok(None);
        let mut answers = FuturesUnordered::new();
        for node in nodes.iter().cloned() {
            answers.push(peers.ask(&node, &request, timeout).map(move |answer| (node, answer)));
        }
        while let Some((node, answer)) = answers.next().await {
            match answer {
                Ok(Coverage::Complete) => return Ok(Some(node)),
                Ok(Coverage::Unwanted) => {}
                Ok(Coverage::Incomplete) | Err(_) => result = Err(PublishError::Timeout),
            }
        }
    }
    result
}
