//! Drains a node: moves its symbols to other nodes, closes its sockets slowly and then ends its tasks.

use std::time::Duration;

use tickwire_config::DrainConfig;
use tickwire_node::extension::Phase;
use tickwire_pubsub::MemberState;
use tickwire_runtime::lifecycle::{
    Tasks,
    deadline::{Deadline, in_order},
};
use tokio::{
    task::spawn_blocking,
    time::{Instant, timeout_at},
};

use crate::app::Server;

impl Server {
    /// Drains the node within `drain.deadline`, or until it is asked to stop at once.
    pub(super) async fn drain(&self, admin: &Tasks, root: &Tasks) {
        let config = self.settings.load().config.drain.clone();
        let DrainConfig { delay, spread, deadline } = config;
        let deadline = Deadline::new(deadline, self.lifecycle.stop.clone());
        tracing::info!(sockets = self.workers.connections(), ?delay, ?spread, "draining");
        self.lifecycle.health.set_draining();
        self.enter_together(Phase::Draining).await;
        tokio::select! {
            () = Box::pin(self.drain_in_order(&config, &deadline)) => {}
            () = deadline.leaves(Duration::ZERO) => self.report_deadline(),
            () = self.lifecycle.stop.stop_requested() => {
                tracing::warn!("drain aborted; stopping at once");
                self.leave_cluster().await;
            }
        }
        self.join_threads().await;
        let _ = tokio::time::timeout(Duration::from_secs(1), async {
            admin.end().await;
            root.end().await;
        })
        .await;
        tracing::info!("ended");
    }

    async fn drain_in_order(&self, config: &DrainConfig, deadline: &Deadline) {
        let departure = &self.lifecycle.departure;
        let is_retirement = departure.is_retirement();
        let handovers = async {
            // During the delay load balancers notice that the node is no longer ready.
            tokio::time::sleep(config.delay.min(deadline.left_for_handovers().saturating_sub(deadline.reserve())))
                .await;
            self.hand_over(config.spread, deadline).await;
            if is_retirement { self.retire().await } else { Ok(()) }
        };
        let outcome = tokio::select! {
            outcome = handovers => outcome,
            () = deadline.leaves(deadline.reserve()) => {
                self.report_deadline();
                Err("the node was stopped too early".to_owned())
            }
        };
        self.leave_cluster().await;
        tokio::join!(self.enter_together(Phase::Left(deadline)), departure.step("store", self.lifecycle.backend.end()));
        if let Some(traces) = self.traces.clone() {
            traces.stop().await;
        }
        if is_retirement {
            self.end_retirement(outcome).await;
        }
    }

    fn report_deadline(&self) {
        let unfinished = self.lifecycle.departure.unfinished().join(", ");
        tracing::warn!(unfinished, "drain deadline reached; stopping at once");
    }

    /// Moves all that the node has in memory to other nodes, and closes its sockets.
    async fn hand_over(&self, spread: Duration, deadline: &Deadline) {
        let spare = || deadline.left_for_handovers().saturating_sub(spread) / 2;
        let after_symbols = async {
            // The sessions of these sockets need time too.
            let spread = spread.min(deadline.left_for_handovers().saturating_sub(deadline.reserve() / 2));
            let after_clients = Box::pin(self.hand_over_topics(deadline));
            in_order(self.close_clients(spread), spread + spare().max(deadline.reserve() / 4), after_clients).await;
        };
        in_order(self.hand_over_symbols(), spare(), Box::pin(after_symbols)).await;
    }

    /// The sockets of this node still receive the updates of the new owners.
    async fn hand_over_symbols(&self) {
        if self.mode.is_in_cluster() {
            self.mode.announce(MemberState::Draining);
            self.lifecycle.departure.step("symbols", self.market.hand_over()).await;
        }
    }

    async fn close_clients(&self, spread: Duration) {
        /// How much longer than the sockets open requests may take. A client that stops reading must not block the end.
        const LAST_REQUESTS: Duration = Duration::from_secs(10);
        if self.mode.is_in_cluster() {
            self.presence.say_goodbye();
            self.user_sessions.drain();
        }
        let departure = &self.lifecycle.departure;
        // Requests and sockets end at the same time, because they do not depend on each other.
        let requests = tokio::time::timeout(spread + LAST_REQUESTS, self.lifecycle.frontend.end());
        let sockets = departure.step("sockets", self.workers.drain(spread));
        if tokio::join!(sockets, departure.step("requests", requests)).1.is_err() {
            tracing::warn!("drain time for requests is over; open requests were aborted");
        }
    }

    async fn hand_over_topics(&self, deadline: &Deadline) {
        let departure = &self.lifecycle.departure;
        let patience = || deadline.left_for_handovers() / 2;
        let programs = self.enter_together(Phase::EndingPrograms(deadline));
        let sessions = self.enter_together(Phase::MovingSessions);
        let topics = Box::pin(async {
            tokio::join!(
                self.enter_together(Phase::MovingTopics),
                departure.step("rooms", self.hand_over_rooms()),
                departure.step("feeds", self.feeds.end()),
            );
        });
        in_order(programs, patience(), Box::pin(async { in_order(sessions, patience(), topics).await })).await;
    }

    async fn hand_over_rooms(&self) {
        let gives_up_directory = self.lifecycle.departure.is_retirement() && self.persistence.has_data_directory();
        let _members = if gives_up_directory { self.join_saved_rooms().await } else { Vec::new() };
        self.rooms.rules.leave().await;
    }

    /// Tells the other nodes that this one leaves. Without this they notice after some seconds.
    async fn leave_cluster(&self) {
        const TIMEOUT: Duration = Duration::from_millis(500);
        let _ = tokio::time::timeout(TIMEOUT, self.mode.leave()).await;
    }

    /// Ends the threads of workers, bars and extensions. A thread that hangs is abandoned.
    pub(super) async fn join_threads(&self) {
        const TIMEOUT: Duration = Duration::from_secs(5);
        let until = Instant::now() + TIMEOUT;
        let workers = self.workers.clone();
        let _ = timeout_at(until, spawn_blocking(move || workers.shutdown())).await;
        let _ = timeout_at(until, self.enter_together(Phase::Ended)).await;
        let bars = self.bars_workers.lock().take();
        let _ = timeout_at(until, spawn_blocking(move || drop(bars))).await;
    }
}
