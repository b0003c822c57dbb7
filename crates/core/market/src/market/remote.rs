//! Symbols of other nodes: requests for snapshots and for missing updates.

use std::{sync::Arc, time::Duration};

use tickwire_faults::{Mutation, mutated};
use tickwire_pubsub::{Broadcast, Epoch, Lane, LastStatus, NodeId, Part, Role, Stamp};
use tokio::time::{Instant, timeout_at};

use super::Market;
use crate::{
    JoinSnapshot, OwnerMutation, RecencyMutation, Resume, Since, State, Status, Symbol,
    halt::Halt,
    metrics,
    ownership::{Owner, SymbolReplica, wire::encode_replicas},
    snapshot::Resumption,
    wire,
    wire::SnapshotResponse,
};

/// The pause before the next request, if the owner is not known yet or the node does not know that it owns the symbol.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// How long updates are held back while earlier ones are requested. A busy owner needs several hundred milliseconds to answer.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Who needs a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Asker {
    /// A client. There can be very many at once, so their requests take turns.
    Client,
    /// This node, for the clients that have joined already.
    CatchUp,
}

/// The result of a request for a snapshot.
#[derive(Debug)]
pub(super) enum SnapshotOutcome {
    /// The snapshot of the owner.
    Snapshot(JoinSnapshot),
    /// The symbol is not in the configured list.
    UnknownSymbol,
    /// No owner answered in time.
    Timeout,
}

impl Market {
    /// The snapshot if this node owns the symbol. Otherwise the error has the node to ask, if one is ready to answer.
    pub(super) fn local_snapshot(
        &self,
        symbol: &Symbol,
        resumption: Option<&Resumption>,
    ) -> Result<JoinSnapshot, Option<NodeId>> {
        let shard = self.shard(symbol).lock();
        match shard.owner(symbol) {
            Owner::This if shard.is_withheld(symbol) => Err(None),
            Owner::This => {
                let snapshot = shard.snapshot(symbol, resumption, self.0.publisher.clock.now());
                // The shard's lock ensures that no claim comes in between.
                if snapshot.has_no_owner() {
                    self.joined_without_owner(symbol);
                } else if !self.0.members.is_lone() {
                    // The stream may have been removed while the topic had no subscribers.
                    self.0.publisher.pubsub.end_stream(&symbol.ticker_topic());
                }
                metrics::snapshot(&self.0.counters, snapshot.resume);
                Ok(snapshot)
            }
            Owner::Other(owner) => Err(Some(owner)),
            Owner::Nobody => Err(None),
        }
    }

    /// Requests a snapshot from the owner of a symbol. The owner may be changing, so this tries again until the timeout.
    pub(super) async fn request_snapshot(
        &self,
        symbol: &Symbol,
        resumption: Option<Resumption>,
        asker: Asker,
    ) -> SnapshotOutcome {
        let patience = if asker == Asker::Client { self.0.config.owner_timeout } else { CATCH_UP_TIMEOUT };
        let mut deadline = Instant::now() + patience;
        let resumption = resumption.as_ref();
        let request = wire::encode_snapshot_request(symbol, resumption);
        let peers = &self.0.publisher.peers;
        let (topic, timeout) = (symbol.ticker_topic(), self.0.config.owner_timeout);
        // A newer value that the owner gets before the next request.
        let mut shown = None;
        while Instant::now() < deadline {
            let owner = match self.local_snapshot(symbol, resumption) {
                Ok(snapshot) => return SnapshotOutcome::Snapshot(snapshot),
                Err(owner) => owner,
            };
            if let Some(owner) = owner {
                let replays = resumption.is_some_and(|it| !it.merge_missed);
                let window = self.0.snapshot_windows.to(&owner);
                let turn = match asker {
                    Asker::CatchUp => None,
                    Asker::Client => match window.take_turn(replays, &mut deadline).await {
                        None => break,
                        turn => turn,
                    },
                };
                // This uses the same lane. So the owner knows that this node follows the symbol before it takes the snapshot.
                self.0.publisher.pubsub.tell_publisher(&owner, &topic);
                let has_reported = shown.take().is_some_and(|shown: SymbolReplica| {
                    let report = encode_replicas(std::iter::once(&shown), self.0.publisher.clock.now());
                    self.0.publisher.send(&owner, Lane::Control, report).is_ok()
                });
                let answer = peers.request(&owner, Lane::Control, Part::Market, request.clone(), timeout);
                let Ok(answer) = timeout_at(deadline, answer).await else { break };
                if answer.is_ok() {
                    window.answered();
                }
                drop(turn);
                match answer.map(wire::decode_snapshot) {
                    Ok(Ok(SnapshotResponse::Snapshot(snapshot))) => {
                        if let Some(floor) = snapshot.floor {
                            self.0.publisher.epochs.observe(floor.epoch);
                        }
                        if self.shard(symbol).lock().stamp_of(symbol).is_some() {
                            // This node has become the owner in the meantime, and its own snapshot is newer.
                            continue;
                        }
                        if self.has_moved_on(symbol, &snapshot, &owner) {
                            tokio::time::sleep(RETRY_PAUSE).await;
                            continue;
                        }
                        if !self.0.members.view().is_alive(&owner) && !mutated(OwnerMutation::GoneOwnerFollowed) {
                            // The living owner may never learn of this epoch, and clients would ignore its updates.
                            tokio::time::sleep(RETRY_PAUSE).await;
                            continue;
                        }
                        // An owner that has got the value decides which one is newer.
                        shown = self.shown_newer_than(symbol, &snapshot).filter(|_| !has_reported);
                        if !self.report_later_epoch(symbol, &snapshot, &owner) && shown.is_none() {
                            return SnapshotOutcome::Snapshot(snapshot);
                        }
                    }
                    Ok(Ok(SnapshotResponse::UnknownSymbol)) => return SnapshotOutcome::UnknownSymbol,
                    Ok(Err(error)) => {
                        tracing::warn!(%owner, %error, "malformed snapshot from the owner of a symbol");
                        return SnapshotOutcome::Timeout;
                    }
                    Ok(Ok(SnapshotResponse::NotOwner)) | Err(_) => {}
                }
            }
            tokio::time::sleep_until(deadline.min(Instant::now() + RETRY_PAUSE)).await;
        }
        SnapshotOutcome::Timeout
    }

    /// Whether the sender of a snapshot has handed the symbol over since. The updates of the next owner may have overtaken its last ones, and
    /// only a snapshot of that owner contains them.
    fn has_moved_on(&self, symbol: &Symbol, snapshot: &JoinSnapshot, sender: &NodeId) -> bool {
        let shard = self.shard(symbol).lock();
        let last = shard.last_claim(symbol).filter(|last| last.claim.owner != *sender && shard.is_claimed(symbol));
        last.zip(snapshot.floor).is_some_and(|(last, floor)| last.claim.epoch == floor.epoch)
    }

    /// A client has joined with a snapshot from another node. The updates of that node continue from there.
    pub(super) fn begin_stream(&self, symbol: &Symbol, snapshot: &JoinSnapshot) {
        let (topic, publisher) = (symbol.ticker_topic(), &self.0.publisher);
        let Some(floor) = snapshot.floor else { return };
        if snapshot.has_no_owner() {
            self.joined_without_owner(symbol);
            if self.shard(symbol).lock().last_claim(symbol).is_some() {
                // The claim may have arrived before this snapshot.
                self.mark_stale(symbol);
            }
        }
        if publisher.pubsub.position(&topic).is_some_and(|at| at.epoch < floor.epoch) {
            // The answer to this join has overtaken the start of a new epoch. The other clients of this node need the snapshot too.
            let for_others = JoinSnapshot { resume: Resume::NotAsked, missed: Vec::new(), ..snapshot.clone() };
            let now = publisher.clock.now();
            let message = publisher.message(topic.clone(), Role::Snapshot, for_others.to_json(), floor, now);
            publisher.pubsub.fill(&topic, vec![message], false);
        }
        publisher.pubsub.begin_stream(&topic, floor);
        if let Some(halt) = &snapshot.halt {
            self.note_shown_halt(&topic, Some(floor), Some(halt));
        }
        if let Some((quote, age)) = snapshot.quote.clone().zip(snapshot.age) {
            let accepted = publisher.clock.now().before(age);
            publisher.pubsub.keep_shown(publisher.message(topic, Role::Update, quote, floor, accepted));
        }
    }

    /// Another node publishes a symbol from now on. This node keeps the value that its clients have seen.
    pub(super) fn pass_stream(&self, newest: &SymbolReplica) {
        let (topic, publisher) = (newest.symbol.ticker_topic(), &self.0.publisher);
        let SymbolReplica { symbol, stamp, value, accepted, .. } = newest;
        if value.is_known && publisher.pubsub.is_wanted_here(&topic) {
            let update = value.to_json(symbol, stamp.seq, &stamp.epoch.tag());
            publisher.pubsub.keep_shown(publisher.message(topic.clone(), Role::Update, update, *stamp, *accepted));
        }
        publisher.pubsub.pass_stream(&topic, *stamp);
        self.note_shown_halt(&topic, None, newest.caveats.halt().map(Arc::as_ref));
        publisher.pubsub.publisher_changed(&topic);
    }

    /// The last value that this node sent to its own clients. It is used if the owner does not answer.
    pub(super) fn stale_snapshot(&self, symbol: &Symbol) -> JoinSnapshot {
        let now = self.0.publisher.clock.now();
        let last = self.0.publisher.pubsub.last_before(&symbol.ticker_topic(), Epoch::LAST);
        let last = last.filter(|message| message.class == tickwire_pubsub::Class::Latest(Role::Update));
        let stamp = last.as_ref().and_then(|message| message.stamp);
        metrics::snapshot(&self.0.counters, Resume::OwnerUnreachable);
        JoinSnapshot {
            epoch: stamp.unwrap_or_default().epoch.tag(),
            seq: stamp.unwrap_or_default().seq,
            // Without a floor, every update from the owner is new.
            floor: stamp,
            resume: Resume::OwnerUnreachable,
            missed: Vec::new(),
            status: Status { state: State::Stale, since_us: now.unix_us },
            age: last.as_ref().map(|message| now.since(now.at(message.accepted_at))),
            quote: last.map(|message| message.payload.bytes().clone()),
            halt: self.shown_halt(&symbol.ticker_topic()),
        }
    }

    /// Requests the updates of a symbol that the clients of this node miss. `with_status` sends the current status even if they miss none.
    /// Returns `false` if the owner did not answer.
    pub(super) async fn catch_up(&self, symbol: &Symbol, with_status: bool) -> bool {
        let (topic, pubsub) = (symbol.ticker_topic(), &self.0.publisher.pubsub);
        {
            // The lock prevents the symbol from moving to another node during the check.
            let shard = self.shard(symbol).lock();
            let has_state = shard.stamp_of(symbol).is_some();
            if has_state && shard.is_withheld(symbol) {
                // Its clients get a snapshot with the status in a moment.
                pubsub.end_stream(&topic);
                return true;
            }

            let is_wanted = pubsub.is_wanted_here(&topic);
            if !has_state && (!is_wanted || shard.owner(symbol) == Owner::This) {
                if is_wanted {
                    // No node owns the symbol, and this one has no value from which it could continue.
                    self.joined_without_owner(symbol);
                }

                // Updates that still wait here are of no use. Later ones must arrive, because this node publishes none.
                pubsub.end_stream(&topic);
                pubsub.pass_stream(&topic, Stamp::default());
                return true;
            }

            if has_state {
                // No update is missing here. But this node may have come to own a live symbol that its clients still see as stale.
                pubsub.end_stream(&topic);
                let now = self.0.publisher.clock.now();
                let own =
                    (with_status && !mutated(Mutation::TakenOverInSilence)).then(|| shard.snapshot(symbol, None, now));
                if let Some(snapshot) = own.filter(|own| own.floor.is_some()) {
                    // Clients that joined before the first quote may have no value yet.
                    self.send_snapshot_and_status(symbol, &snapshot, now);
                }
                return true;
            }
        }
        let known_status = with_status.then(|| pubsub.with_last_status(&topic, |last| last.clone()));
        let (mut at, mut asked) = self.request_missing(symbol).await;
        if let SnapshotOutcome::Snapshot(JoinSnapshot { floor: Some(floor), .. }) = asked
            && at.is_none_or(|at| at.epoch != floor.epoch)
            && pubsub.position(&topic).is_some_and(|now| now.epoch == floor.epoch && now < floor)
        {
            // The snapshot of the new epoch has arrived in between. Only single updates are missing now.
            (at, asked) = self.request_missing(symbol).await;
        }
        match asked {
            SnapshotOutcome::Snapshot(snapshot) => {
                self.deliver_missing(symbol, at, snapshot, known_status);
                true
            }
            SnapshotOutcome::UnknownSymbol | SnapshotOutcome::Timeout => {
                metrics::gap(false);
                pubsub.fill(&topic, Vec::new(), true);
                matches!(asked, SnapshotOutcome::UnknownSymbol)
            }
        }
    }

    /// Sends the missed updates after `at` to the clients of this node. With the status that this node knew before its request, it sends the
    /// value and its status even without a gap.
    fn deliver_missing(
        &self,
        symbol: &Symbol,
        at: Option<Stamp>,
        mut snapshot: JoinSnapshot,
        known_status: Option<LastStatus>,
    ) {
        let (topic, pubsub) = (symbol.ticker_topic(), &self.0.publisher.pubsub);
        let (found, is_healed) = self.missing_messages(symbol, at, &snapshot);
        metrics::gap(is_healed);
        pubsub.fill(&topic, found, true);
        if snapshot.has_no_owner() {
            // The clients stay stale until a node claims the symbol.
            self.joined_without_owner(symbol);
        } else if let Some(known) = known_status {
            let now = self.0.publisher.clock.now();
            let assumes_live =
                mutated(RecencyMutation::NewerUpdateTakenForLive) && pubsub.position(&topic) > snapshot.floor;
            // Clients that joined while no owner answered may have no value yet.
            (snapshot.resume, snapshot.missed) = (Resume::NotAsked, Vec::new());
            pubsub.with_last_status(&topic, |last| {
                // A status that has arrived during the request is newer than the snapshot, or a newer one follows it.
                let has_arrived = *last != known && Some(last.stamp) >= snapshot.floor;
                let state = if last.is_stale && !assumes_live { State::Stale } else { State::Ok };
                if has_arrived && state != snapshot.status.state {
                    snapshot.status = Status { state, since_us: now.unix_us };
                }
                if has_arrived {
                    snapshot.halt = last.halted.as_ref().and_then(|payload| Halt::in_payload(payload));
                } else {
                    last.note_halt(&snapshot.status_json());
                }
                self.send_snapshot_and_status(symbol, &snapshot, now);
            });
        } else if let Some(floor) = snapshot.floor.filter(|_| !mutated(OwnerMutation::StatusOfGapLost))
            && at.is_some_and(|at| at.epoch == floor.epoch && at < floor)
        {
            self.deliver_status_of_gap(symbol, &snapshot, floor);
        }
    }

    /// Delivers the status that the owner had at `stamp`, because one may have been lost with the updates before it.
    fn deliver_status_of_gap(&self, symbol: &Symbol, snapshot: &JoinSnapshot, stamp: Stamp) {
        let (topic, publisher) = (symbol.ticker_topic(), &self.0.publisher);
        // The link may have broken since the answer. Its symbols are marked under this lock.
        let _shard = self.shard(symbol).lock();
        let is_outdated = self.0.peer_state.marked_stale.lock().contains(symbol)
            || (snapshot.status.state == State::Stale && publisher.pubsub.position(&topic) > Some(stamp));
        if !is_outdated {
            let message = publisher.message(topic, Role::Status, snapshot.status_json(), stamp, publisher.clock.now());
            publisher.pubsub.fill_status(message);
        }
    }

    /// Requests the updates after the current position of the stream, and returns both.
    async fn request_missing(&self, symbol: &Symbol) -> (Option<Stamp>, SnapshotOutcome) {
        let at = self.0.publisher.pubsub.position(&symbol.ticker_topic());
        let since = at.and_then(|at| Since::new(at.epoch.tag().as_str(), at.seq).ok());
        let resumption = since.map(|since| Resumption { since, merge_missed: false });
        (at, self.request_snapshot(symbol, resumption, Asker::CatchUp).await)
    }

    /// Whether this node knows a later epoch than the owner had when it sent a snapshot. Clients that followed the later one would ignore the updates of
    /// this owner. So it gets the later claim, and starts a new epoch.
    fn report_later_epoch(&self, symbol: &Symbol, snapshot: &JoinSnapshot, owner: &NodeId) -> bool {
        let Some(floor) = snapshot.floor.filter(|_| !snapshot.has_no_owner()) else { return false };
        let last = self.shard(symbol).lock().last_claim(symbol);
        let is_later = last.is_some_and(|last| last.claim.epoch > floor.epoch);
        if is_later {
            self.send_known_claims(owner, std::iter::once(symbol));
        }
        is_later
    }

    /// Converts a snapshot to the messages that the clients miss. Also returns whether no update is lost.
    fn missing_messages(
        &self,
        symbol: &Symbol,
        at: Option<Stamp>,
        snapshot: &JoinSnapshot,
    ) -> (Vec<Arc<Broadcast>>, bool) {
        let Some(floor) = snapshot.floor else { return (Vec::new(), false) };
        let now = self.0.publisher.clock.now();
        let message = |role, payload, stamp| self.0.publisher.message(symbol.ticker_topic(), role, payload, stamp, now);
        let is_same_run = at.is_some_and(|at| at.epoch == floor.epoch);
        let found = if snapshot.recovered() {
            let first = floor.seq + 1 - snapshot.missed.len() as u64;
            let missed = snapshot.missed.iter().zip(first..);
            missed.map(|(update, seq)| message(Role::Update, update.clone(), Stamp { seq, ..floor })).collect()
        } else if is_same_run {
            // The ring does not reach back far enough. Clients get the newest update and can see the gap.
            snapshot.quote.iter().map(|quote| message(Role::Update, quote.clone(), floor)).collect()
        } else {
            vec![message(Role::Snapshot, snapshot.to_json(), floor)]
        };
        (found, snapshot.recovered() || !is_same_run)
    }
}
