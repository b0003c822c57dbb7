//! Starts the links of an edge node, and applies the rules that the core sends.

use std::{sync::Arc, time::Duration};

use tickwire_edge::Rules;
use tokio::sync::watch;

use super::Node;
use crate::{
    access::{settings, settings::ActiveSettings},
    config::DevKey,
    extensions::edge::SiteParts,
};

/// How long the first clients of a new edge node wait for the rules. Without these, they are refused.
const RULES_TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    /// Does nothing in the core.
    pub(super) async fn start_site(self: &Arc<Self>, development_key: Option<DevKey>) {
        let Some(site) = self.site.clone() else { return };
        let parts = SiteParts {
            market: self.market.clone(),
            states: Arc::clone(&self.states),
            broker: Arc::clone(&self.mqtt.devices.broker),
            has_devices: self.mqtt.devices.has_gateways,
            disconnects: Arc::clone(&self.disconnects),
            scripts: Arc::clone(&self.settings.load().fixed.scripts),
            workers: self.workers.clone(),
            tasks: self.lifecycle.backend.clone(),
        };
        let (saving, states, rules) = (Arc::clone(&site), Arc::clone(&self.states), site.rules());
        let mut applied = self.settings.reloads();
        let has_rules = rules.borrow().is_some();
        self.supervise("edge files", move |cancel| Arc::clone(&saving).save(Arc::clone(&states), cancel));
        self.supervise("uplinks", move |cancel| Arc::clone(&site).run(parts.clone(), cancel));
        let node = Arc::clone(self);
        self.supervise("rules of the core", move |cancel| {
            let following = Arc::clone(&node).follow_rules(rules.clone(), development_key.clone());
            async move { _ = cancel.run_until_cancelled(following).await }
        });
        if !has_rules {
            tokio::select! {
                _ = applied.changed() => {}
                () = self.lifecycle.stop.drain_requested() => {}
                () = tokio::time::sleep(RULES_TIMEOUT) => {
                    tracing::warn!("the core cluster has not sent its rules; the node refuses all clients until it has");
                }
            }
        }
    }

    async fn follow_rules(self: Arc<Self>, mut rules: watch::Receiver<Option<Arc<Rules>>>, key: Option<DevKey>) {
        loop {
            let core_rules = rules.borrow_and_update().clone();
            let changing = self.settings.changing.lock().await;
            let old = self.settings.load();
            if let Some(core) = core_rules.filter(|core| !old.core_rules.iter().any(|old| Arc::ptr_eq(old, core))) {
                let auth =
                    Arc::new(settings::new_auth(&old.config, &old.extra, Some(&core), key.as_ref(), Some(&old.auth)));
                let snapshot = Arc::new(ActiveSettings::new(
                    old.config.clone(),
                    old.extra.clone(),
                    Some(core),
                    auth,
                    old.fixed.clone(),
                ));
                self.workers.route(self.channels.router(&snapshot));
                self.settings.replace(Arc::clone(&snapshot));
                self.workers.interrupt_where(move |topic| snapshot.needs_new_join(&old, topic));
                tracing::info!("the rules of the core cluster apply");
            }
            drop(changing);
            if rules.changed().await.is_err() {
                return;
            }
        }
    }
}
