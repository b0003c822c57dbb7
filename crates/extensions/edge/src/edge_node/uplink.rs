//! The task of an edge node that keeps its links to the core cluster.

mod received;

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use ::metrics::counter;
use hashbrown::{HashMap, HashSet};
use tickwire_config::edge::is_listed;
use tickwire_edge_rules::{
    Action, CoreHeartbeat, EdgeHeartbeat, EdgePacket, Follow, FrameCodec, FromCore, FromEdge, HEARTBEAT_INTERVAL,
    Hello, Lag, Mark, ReceivedBytes, SILENCE_MAX, Uplinks, silence_max,
};
use tickwire_market::{Moment, Symbol, Upstream as _};
use tickwire_pubsub::{Broadcast, Members as _, Pattern, Topic, requests::Handlers};
use tickwire_runtime::telemetry::Throttle;
use tokio::{
    sync::{mpsc, watch},
    time::MissedTickBehavior,
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    EdgeNode, grpc,
    grpc::{Failure, LinkEvent},
};
use crate::{EdgeParts, calls::CALLS_MAX, links::FOLLOWS_MAX, metrics};

const TICK: Duration = Duration::from_millis(50);

/// The messages of the core cluster that wait for this task. If it is busy, the core cluster conflates updates.
const EVENTS_MAX: usize = 256;

/// A new link sends a heartbeat every second for this long, so that the core cluster learns the round trip.
const SETTLING: Duration = Duration::from_secs(3);

/// A larger difference from the clock of the core cluster is logged, because tokens expire by the clock of this node.
const CLOCK_DIFFERENCE_MAX_US: u64 = 1_000_000;

/// A link, or an attempt to open one. Dropping this closes it.
struct Link {
    outgoing: mpsc::Sender<EdgePacket>,
    dialed_at: Instant,
    /// When the first heartbeat has arrived.
    opened_at: Option<Instant>,
    /// The whole seconds since this node last sent a heartbeat on it.
    quiet_for: Duration,
    lag: Lag,
    ended: CancellationToken,
    _ending: DropGuard,
}

/// The link that carries the updates.
struct Active {
    number: u64,
    codec: FrameCodec,
    received: ReceivedBytes,
    /// The states that this link has sent.
    states: HashSet<Topic>,
    /// The position up to which the core cluster has confirmed the queue on this link.
    confirmed: watch::Sender<u64>,
}

struct Task {
    edge: Arc<EdgeNode>,
    parts: EdgeParts,
    handlers: Handlers,
    uplinks: Uplinks,
    links: HashMap<u64, Link>,
    active: Option<Active>,
    events: mpsc::Sender<(u64, LinkEvent)>,
    started_at: Instant,
    failure_log: Throttle,
    clock_log: Throttle,
}

impl EdgeNode {
    /// Keeps the links to the core cluster until cancelled.
    pub(crate) async fn run(self: Arc<Self>, parts: EdgeParts, cancel: CancellationToken) {
        let (events, mut received) = mpsc::channel(EVENTS_MAX);
        let started_at = Instant::now();
        let mut task = Task {
            handlers: received::handlers(Arc::clone(&self), &parts, started_at),
            uplinks: Uplinks::new(self.config.core.len(), self.config.heartbeat, Instant::now()),
            edge: Arc::clone(&self),
            parts,
            links: HashMap::new(),
            active: None,
            events,
            started_at,
            failure_log: Throttle::new(Duration::from_secs(30)),
            clock_log: Throttle::new(Duration::from_secs(600)),
        };
        // The task may start again after a panic.
        task.deactivate();
        task.mark_stale();
        let [mut ticks, mut seconds] = [TICK, HEARTBEAT_INTERVAL].map(tokio::time::interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        seconds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let actions = tokio::select! {
                () = cancel.cancelled() => return,
                Some((link, event)) = received.recv() => task.take(link, event),
                () = self.has_new_interest.notified() => task.send_interest(Vec::new(), false),
                _ = ticks.tick() => task.tick(),
                _ = seconds.tick() => task.sweep(),
            };
            task.apply(actions);
        }
    }
}

impl Task {
    fn tick(&mut self) -> Vec<Action> {
        self.edge.recent_reads.lock().expire();
        self.check_lag();
        let actions = self.uplinks.tick(Instant::now());
        if actions.iter().any(|action| matches!(action, Action::Close(_))) {
            let silence = silence_max(self.edge.config.heartbeat);
            self.edge.link_status.lock().last_error = Some(format!("nothing has arrived for {silence:?}"));
        }
        actions
    }

    /// Marks all values as stale while the active link is too far behind.
    fn check_lag(&mut self) {
        let Some(active) = &self.active else { return };
        let Some(link) = self.links.get_mut(&active.number) else { return };
        let is_late = link.lag.is_late(self.edge.config.heartbeat, Instant::now());
        self.edge.check_relayed(is_late);
        if std::mem::replace(&mut self.edge.link_status.lock().is_late, is_late) == is_late {
            return;
        }
        let mut messages = Vec::new();
        self.edge.followed.lock().mirror.set_late(is_late, Moment::now(), &mut messages);
        self.publish(&messages);
        self.parts.states.mark_copies(|topic| is_late || !active.states.contains(topic));
        if is_late {
            tracing::warn!(
                "the link to the core cluster is too far behind; all values are stale. If this lasts, follow fewer topics"
            );
        } else {
            tracing::info!("the link to the core cluster has caught up");
        }
    }

    fn apply(&mut self, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Dial { link, address } => self.dial(link, address),
                Action::Activate(link) => self.activate(link),
                Action::Close(link) => drop(self.links.remove(&link)),
                Action::Outage => {
                    self.deactivate();
                    self.mark_stale();
                    counter!(metrics::OUTAGES).increment(1);
                    let cause = self.edge.link_status.lock().last_error.clone();
                    tracing::warn!(cause, "the link to the core cluster is down; all values are stale");
                }
            }
        }
    }

    /// Closes a link from this side.
    fn close(&mut self, link: u64, cause: &str) -> Vec<Action> {
        self.take(link, LinkEvent::Ended(cause.to_owned().into()))
    }

    fn dial(&mut self, number: u64, address: usize) {
        let (outgoing, packets) = mpsc::channel(2 * CALLS_MAX);
        let hello = Hello {
            node: self.edge.local().name.to_string(),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            has_devices: self.parts.devices.has_gateways,
            interval: self.edge.config.interval,
        };
        let _ = outgoing.try_send(FromEdge::Hello(hello).into_packet());
        let _ = outgoing.try_send(FromEdge::Terms(self.edge.config.heartbeat).into_packet());
        let ended = self.parts.node.lifecycle.backend.cancelled().child_token();
        let run = Box::pin(grpc::run(self.edge.config.clone(), (number, address), packets, self.events.clone()));
        self.spawn(&ended, run);
        let link = Link {
            outgoing,
            dialed_at: Instant::now(),
            opened_at: None,
            quiet_for: Duration::ZERO,
            lag: Lag::new(self.parts.node.market.config().stale_after),
            _ending: ended.clone().drop_guard(),
            ended,
        };
        self.links.insert(number, link);
    }

    fn spawn(&self, ended: &CancellationToken, task: impl Future<Output = ()> + Send + 'static) {
        let task = ended.clone().run_until_cancelled_owned(task);
        self.parts.node.lifecycle.backend.spawn("uplink", async move { _ = task.await });
    }

    fn activate(&mut self, number: u64) {
        self.deactivate();
        let Some(link) = self.links.get(&number) else { return };
        let (confirmed, confirmations) = watch::channel(0);
        self.active = Some(Active {
            number,
            codec: FrameCodec::default(),
            received: ReceivedBytes::default(),
            states: HashSet::new(),
            confirmed,
        });
        *self.edge.link.lock() = Some(link.outgoing.clone());
        {
            let mut followed = self.edge.followed.lock();
            followed.unsent = followed.mirror.linked().into_iter().map(|(id, _)| id).collect();
        }
        let outgoing = link.outgoing.clone();
        let ended = link.ended.clone();
        let failed = self.send_interest(Vec::new(), true);
        self.edge.is_linked.store(true, Relaxed);
        self.spawn(&ended, Arc::clone(&self.edge).catch_up(self.parts.clone()));
        if let Some(queue) = &self.edge.queue {
            self.spawn(&ended, Arc::clone(queue).send(outgoing, confirmations));
        }
        self.edge.link_status.lock().last_error = None;
        self.note_nodes();
        tracing::info!(node = self.uplinks.active().map(|(_, node)| node), "linked to the core cluster");
        self.apply(failed);
    }

    fn deactivate(&mut self) {
        self.active = None;
        *self.edge.link.lock() = None;
        self.edge.calls.fail_all();
        self.edge.interrupt_relayed();
    }

    fn mark_stale(&self) {
        self.edge.is_linked.store(false, Relaxed);
        let mut messages = Vec::new();
        {
            let mut followed = self.edge.followed.lock();
            followed.mirror.begin_outage(Moment::now(), &mut messages);
            followed.awaited.clear();
        }
        self.parts.states.mark_copies(|_| true);
        self.publish(&messages);
        self.note_nodes();
    }

    /// Only this task publishes, which keeps the order.
    fn publish(&self, messages: &[Arc<Broadcast>]) {
        self.edge.pubsub.dispatch(messages);
        self.parts.node.market.offer_to_taps(messages);
    }

    fn note_nodes(&self) {
        let mut link_status = self.edge.link_status.lock();
        link_status.active = self.uplinks.active().map(|(_, node)| node.to_owned());
        link_status.standby = self.uplinks.standby().map(str::to_owned);
    }

    /// Asks the core cluster for the new topics. A new link becomes active with its first list, even an empty one.
    fn send_interest(&mut self, mut leave: Vec<u64>, is_first: bool) -> Vec<Action> {
        let Some(number) = self.active.as_ref().map(|active| active.number) else { return Vec::new() };
        let topics: Vec<(u64, Topic)> = {
            let mut followed = self.edge.followed.lock();
            let unsent = std::mem::take(&mut followed.unsent);
            unsent.into_iter().filter_map(|id| Some((id, followed.mirror.topic(id)?.clone()))).collect()
        };
        let follow = |(id, topic): &(u64, Topic)| Follow {
            id: *id,
            topic: topic.to_string(),
            have: self.parts.states.position_of(topic),
        };
        let mut lists: Vec<Vec<_>> = topics.chunks(FOLLOWS_MAX).map(|some| some.iter().map(follow).collect()).collect();
        lists.extend((lists.is_empty() && (is_first || !leave.is_empty())).then(Vec::new));
        if lists.into_iter().all(|list| self.edge.send(FromEdge::Interest(list, std::mem::take(&mut leave)))) {
            return Vec::new();
        }
        self.close(number, "the core cluster does not read the link")
    }

    fn take(&mut self, number: u64, event: LinkEvent) -> Vec<Action> {
        let now = Instant::now();
        if !self.links.contains_key(&number) {
            return Vec::new();
        }
        self.uplinks.heard(number, now);
        match event {
            LinkEvent::Received(Some(FromCore::Heartbeat(heartbeat))) => self.take_heartbeat(number, &heartbeat),
            LinkEvent::Received(Some(FromCore::Mark(mark))) => {
                self.take_mark(number, mark);
                Vec::new()
            }
            LinkEvent::Received(Some(message)) if self.active.as_ref().is_some_and(|it| it.number == number) => {
                match self.receive(message) {
                    Ok(()) => Vec::new(),
                    Err(error) => self.close(number, &error.to_string()),
                }
            }
            LinkEvent::Received(_) => Vec::new(),
            LinkEvent::Connected => {
                self.uplinks.connected(number, now);
                Vec::new()
            }
            LinkEvent::Ended(Failure { cause, is_refusal }) => {
                self.links.remove(&number);
                let actions = self.uplinks.closed(number, now);
                if is_refusal {
                    self.uplinks.refused(now);
                }
                self.note_nodes();
                if self.uplinks.active().is_none() {
                    if !actions.contains(&Action::Outage) && self.failure_log.pass(now).is_some() {
                        tracing::warn!(cause, "no link to the core cluster; trying again");
                    }
                    self.edge.link_status.lock().last_error = Some(cause);
                }
                actions
            }
        }
    }

    /// The marks of the standby link count too, so that its lag is known when it takes over.
    fn take_mark(&mut self, number: u64, mark: Mark) {
        if let Some(link) = self.links.get_mut(&number) {
            link.lag.note_opening(link.dialed_at.elapsed());
            link.lag.note(mark, Instant::now());
        }
        self.check_lag();
    }

    fn take_heartbeat(&mut self, number: u64, heartbeat: &CoreHeartbeat) -> Vec<Action> {
        /// How wrong a measured difference of the clocks can be on a usual link.
        const ESTIMATE_ERROR_US: u128 = 250_000;
        let now = Moment::now();
        let is_new = self.links.get(&number).is_some_and(|link| link.opened_at.is_none());
        if is_new && self.active.is_none() {
            // The core cluster needs the difference of the clocks for the first queued messages, before any round trip
            // is measured. This heartbeat may have been in transit since the connection attempt, so an earlier estimate
            // stays if such a delay would explain the new one.
            let most_us = now.unix_us.saturating_sub(heartbeat.unix_us);
            let waited_us = self.links[&number].dialed_at.elapsed().as_micros();
            let mut link_status = self.edge.link_status.lock();
            let is_explained =
                u128::from(most_us.abs_diff(link_status.clock_ahead_us)) <= waited_us + ESTIMATE_ERROR_US;
            link_status.clock_ahead_us = if is_explained { link_status.clock_ahead_us.min(most_us) } else { most_us };
        }
        let own = self.heartbeat();
        let Some(link) = self.links.get_mut(&number) else { return Vec::new() };
        if is_new {
            link.opened_at = Some(now.instant);
            let _ = link.outgoing.try_send(own);
        }
        let is_active = self.active.as_ref().is_some_and(|active| active.number == number);
        let measured =
            heartbeat.echo.map(|(sent, held)| self.started_at.elapsed().saturating_sub(sent.saturating_add(held)));
        if let Some(measured) = measured {
            link.lag.note_round_trip(measured);
        }
        if let Some(measured) = measured.filter(|_| is_active) {
            let mut link_status = self.edge.link_status.lock();
            // A heartbeat that has waited behind other messages says little about the link.
            let is_plain = link_status.round_trip.is_zero() || measured <= 2 * link_status.round_trip;
            link_status.round_trip = if is_plain { measured } else { 2 * link_status.round_trip };
            if is_plain {
                let delay_us = i64::try_from(measured.as_micros() / 2).unwrap_or_default();
                link_status.clock_ahead_us = now.unix_us.saturating_sub(heartbeat.unix_us).saturating_sub(delay_us);
            }
            let error_us = u64::try_from(measured.as_micros() / 2).unwrap_or_default();
            let differs = link_status.clock_ahead_us.unsigned_abs() > CLOCK_DIFFERENCE_MAX_US + error_us;
            if differs && self.clock_log.pass(now.instant).is_some() {
                let ahead_ms = link_status.clock_ahead_us / 1_000;
                tracing::warn!(
                    ahead_ms,
                    "the clock differs from the core cluster's; tokens expire by it, so synchronise it"
                );
            }
            self.uplinks.set_round_trip(link_status.round_trip);
        }
        let actions = self.uplinks.heartbeat(number, heartbeat, now.instant);
        self.note_nodes();
        actions
    }

    fn heartbeat(&self) -> EdgePacket {
        let link_status = self.edge.link_status.lock();
        let heartbeat = EdgeHeartbeat {
            sent: self.started_at.elapsed(),
            round_trip: link_status.round_trip,
            clock_ahead_us: link_status.clock_ahead_us,
            sockets: self.parts.node.workers.connections() as u64,
            queued: self.edge.queued(),
        };
        FromEdge::Heartbeat(heartbeat).into_packet()
    }

    /// Sends the heartbeats, and leaves the topics that nobody needs.
    fn sweep(&mut self) -> Vec<Action> {
        let heartbeat = self.heartbeat();
        let now = Instant::now();
        // A proxy can accept a call for a core cluster that never answers.
        self.links.retain(|_, link| link.opened_at.is_some() || now < link.dialed_at + 3 * SILENCE_MAX);
        for link in self.links.values_mut() {
            let Some(opened_at) = link.opened_at else { continue };
            link.quiet_for += HEARTBEAT_INTERVAL;
            if link.quiet_for >= self.edge.config.heartbeat || now < opened_at + SETTLING {
                link.quiet_for = Duration::ZERO;
                let _ = link.outgoing.try_send(heartbeat.clone());
            }
        }
        let edge = Arc::clone(&self.edge);
        let states = Arc::clone(&self.parts.states);
        for pattern in &edge.config.follow {
            if let Pattern::Exact(name) = pattern
                && let Ok(topic) = Topic::new(name)
            {
                edge.follow(&topic);
            }
        }
        let left = {
            let mut followed = edge.followed.lock();
            let super::Followed { mirror, symbols, unsent, awaited } = &mut *followed;
            let is_used = |topic: &Topic| {
                let exists = || Symbol::from_ticker_topic(topic).is_none_or(|symbol| symbols.contains(&symbol));
                edge.pubsub.is_wanted_here(topic)
                    || (is_listed(&edge.config.follow, topic) && exists())
                    || states.has_clients(topic)
            };
            let swept = mirror.sweep(is_used, now);
            unsent.extend(swept.retried.iter().map(|(id, _)| id));
            for (id, _) in &swept.left {
                unsent.remove(id);
                awaited.remove(id);
            }
            swept.left
        };
        for (id, topic) in &left {
            self.end_topic(topic);
            if let Some(active) = &mut self.active {
                active.codec.forget(*id);
            }
        }
        self.send_interest(left.into_iter().map(|(id, _)| id).collect(), false)
    }

    fn end_topic(&mut self, topic: &Topic) {
        if let Some(active) = &mut self.active {
            active.states.remove(topic);
        }
        self.parts.states.mark_copy(topic, true);
        match Symbol::from_ticker_topic(topic) {
            Some(symbol) => self.parts.node.market.remove_from_taps(&symbol),
            None => self.parts.states.end_copy(topic),
        }
        if let Some(saved) = &self.edge.saved {
            saved.remove_state(topic);
        }
    }
}
