//! Applies the rules that the core cluster sends to an edge node.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use tickwire_access::{
    settings,
    settings::{ActiveSettings, CoreRules},
};
use tickwire_pubsub::Rules;
use tokio::sync::watch;

use crate::app::Server;

/// How long the first clients of a new edge node wait for the rules. Without these, they are refused.
const RULES_TIMEOUT: Duration = Duration::from_secs(5);

impl Server {
    /// The result resolves when the node has its first rules, or has waited long enough. Does nothing in the core cluster.
    pub(super) fn follow_core_rules(self: &Arc<Self>) -> impl Future<Output = ()> {
        let mut applied = self.settings.reloads();
        let has_rules = self.core_rules.as_ref().is_none_or(|rules| rules.borrow().is_some());
        if let Some(rules) = self.core_rules.clone() {
            self.supervise("rules of the core", self, move |node, cancel| {
                cancel.run_until_cancelled_owned(node.follow_rules(rules.clone())).map(drop)
            });
        }
        async move {
            if has_rules {
                return;
            }
            tokio::select! {
                _ = applied.changed() => {}
                () = self.lifecycle.stop.drain_requested() => {}
                () = tokio::time::sleep(RULES_TIMEOUT) => {
                    tracing::warn!("the core cluster has not sent its rules; the node refuses all clients until it has");
                }
            }
        }
    }

    async fn follow_rules(self: Arc<Self>, mut rules: watch::Receiver<Option<Arc<Rules>>>) {
        loop {
            let core_rules = rules.borrow_and_update().as_deref().map(CoreRules::decode).map(Arc::new);
            let changing = self.settings.changing.lock().await;
            let old = self.settings.load();
            if let Some(core) = core_rules.filter(|core| old.core_rules.as_ref() != Some(core)) {
                let auth = Arc::new(settings::new_auth(
                    &old.config,
                    &old.extra,
                    Some(&core),
                    self.development_key.as_ref(),
                    Some(&old.auth),
                ));
                let snapshot = Arc::new(ActiveSettings::new(
                    old.config.clone(),
                    old.extra.clone(),
                    Some(core),
                    auth,
                    old.fixed.clone(),
                ));
                let router = self.router(&snapshot);
                self.put_in_force(snapshot, router);
                tracing::info!("the rules of the core cluster apply");
            }
            drop(changing);
            if rules.changed().await.is_err() {
                return;
            }
        }
    }
}
