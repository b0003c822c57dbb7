//! The checks of `/readyz`.

use tickwire_feeds::FeedState;
use tickwire_runtime::{
    cluster::ClusterHealth,
    lifecycle::Check,
    telemetry::{printable, recorder_problem},
};
use tickwire_storage::persistence::{HistoryFault, HistoryHealth};

use super::AdminState;
use crate::protocols::feeds::NodeFeedStatus;

impl AdminState {
    /// All checks, in a stable order.
    pub fn checks(&self) -> Vec<Check> {
        let settings = self.settings.load();
        let mut checks = self.lifecycle.health.checks();
        checks.push(check(
            "workers",
            self.workers.is_healthy(),
            "a socket worker has ended or crashes again and again",
        ));
        checks.push(check("market", self.market.is_healthy(), "crashes again and again"));
        checks.push(check(
            "bars",
            self.quotes.bars.is_healthy() && self.quotes.trade_bars.is_healthy(),
            "crashes again and again",
        ));
        checks.push(self.cluster_health().check(settings.config.cluster.require));
        if settings.auth.has_key_url() {
            // Without new keys the node still serves clients with older tokens, API keys or no credentials.
            checks.push(Check::new("token keys", None).with_note(settings.auth.note()));
        }
        checks.extend(recorder_problem().map(|problem| Check::optional("metrics", Some(problem.to_owned()))));
        checks.extend(self.persistence.check());
        checks.push(self.history_health().check());
        checks.extend(self.extensions.iter().flat_map(|extension| extension.checks()));
        checks.extend(self.feeds.status().iter().map(feed_check));
        // `/readyz` has one line for each check, but an error from another server can contain line breaks.
        for text in
            checks.iter_mut().flat_map(|check| [&mut check.problem, &mut check.note, &mut check.finding]).flatten()
        {
            *text = printable(text);
        }
        checks
    }

    pub(crate) fn history_health(&self) -> HistoryHealth {
        let mut health = self.persistence.history_health();
        let refused = self.quotes.bars.refused_symbols() + self.quotes.trade_bars.refused_symbols();
        let problem = (refused > 0).then(|| format!("the memory for bars is full, with no room for {refused} series"));
        health.add(HistoryFault::BarsFull, problem);
        health
    }

    pub(crate) fn cluster_health(&self) -> ClusterHealth {
        self.mode.health(self.settings.load().config.cluster.expect)
    }
}

fn check(name: &str, is_healthy: bool, problem: &str) -> Check {
    Check::new(name, (!is_healthy).then(|| problem.to_owned()))
}

/// A feed that reconnects does not make the node unready: its source may return at any moment, and is down for the
/// other nodes too.
fn feed_check(status: &NodeFeedStatus) -> Check {
    let feed = &status.feed;
    let gave_up = || feed.last_error.clone().unwrap_or_else(|| "given up".to_owned());
    let check = Check::new(format!("feed {}", feed.name), (feed.state == FeedState::Failed).then(gave_up));
    let problem = status.problem().filter(|_| feed.state != FeedState::Failed);
    check.with_note(problem.or(status.is_standby.then(|| status.state_name().to_owned())))
}
