//! The steps that a drain has in addition if the node leaves for good.

use std::time::{Duration, Instant};

use tickwire_node::extension::Phase;
use tickwire_rooms::RoomGuard;

use crate::app::Server;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Server {
    /// Resolves when the folders of the node are no longer needed. An error says why they still are.
    pub(super) async fn retire(&self) -> Result<(), String> {
        let departure = &self.lifecycle.departure;
        if self.persistence.has_data_directory() {
            let symbols = self.market.symbols();
            let sessions = self.disconnects.sessions.count();
            if symbols + sessions > 0 {
                return Err(format!("no other node has taken {symbols} symbols and {sessions} sessions"));
            }
            departure.step("history", Box::pin(self.persistence.retire_data_directory())).await;
        }
        self.enter_together(Phase::Retiring).await;
        Ok(())
    }

    /// A room that nobody has used since the start stays in the data directory. A join makes its leader fetch the messages.
    pub(super) async fn join_saved_rooms(&self) -> Vec<RoomGuard> {
        let topics = loop {
            match self.persistence.saved_rooms().await {
                Ok(topics) => break topics,
                // The task that saves the values reports a store that fails.
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        };
        let mut members = Vec::new();
        for topic in topics {
            let Some(history) = self.settings.load().room_rule(&topic).map(|rule| rule.history) else { continue };
            members.push(self.rooms.rules.join(history, &topic, Instant::now(), || {}, |_| ()).wait().await.1);
        }
        members
    }

    /// Keeps the process until it is asked to stop. Kubernetes or systemd would start it again, and it would get new symbols.
    pub(super) async fn end_retirement(&self, outcome: Result<(), String>) {
        match &outcome {
            Ok(()) => tracing::info!("the node has retired; stop it, and delete its data directories"),
            Err(problem) => {
                tracing::error!(problem, "the node has not retired; keep its data directories, and start it again")
            }
        }
        self.lifecycle.departure.end_retirement(outcome);
        self.lifecycle.stop.drain_requested().await;
    }
}
