//! Joins the edge extension to the settings and to the scripts of a node.

use std::sync::Arc;

use tickwire_access::settings::{ActiveSettings, UpstreamRules, new_auth};
use tickwire_edge::EdgeScripts;
use tickwire_scripts::Scripts;
use tickwire_state::{Records, Update};
use tokio::sync::watch;

use crate::app::Server;

impl Server {
    /// The result resolves when an edge node has its first rules, or has waited long enough for them.
    pub(super) fn follow_core_rules(self: &Arc<Self>) -> impl Future<Output = ()> {
        let server = Arc::clone(self);
        let apply = move |rules| Box::pin(Arc::clone(&server).apply_core_rules(rules)) as _;
        let has_rules = self.edge_node.as_ref().map(|edge| edge.follow_rules(&self.node, apply));

        async move {
            if let Some(has_rules) = has_rules {
                has_rules.await;
            }
        }
    }

    async fn apply_core_rules(self: Arc<Self>, rules: Arc<dyn UpstreamRules>) {
        let _changing = self.settings.changing.lock().await;
        let old = self.settings.load();

        let auth = Arc::new(new_auth(&old.config, Some(&*rules), self.development_key.as_ref(), Some(&old.auth)));
        let snapshot = Arc::new(ActiveSettings::new(old.config.clone(), Some(rules), auth, old.fixed.clone()));
        let router = self.router(&snapshot);
        self.put_in_force(snapshot, router);
    }
}

/// Lets the two extensions compile side by side, without knowing each other.
#[derive(Debug)]
pub(super) struct ScriptsForEdge(pub(super) Arc<Scripts>);

impl EdgeScripts for ScriptsForEdge {
    fn loads(&self) -> watch::Receiver<u64> {
        self.0.loads()
    }

    fn is_used_at_edge(&self, state: &str) -> bool {
        self.0.is_used_at_edge(state)
    }

    fn catalog_for_edge(&self, catalog: Update<Records>) -> Option<Update<Records>> {
        self.0.catalog_for_edge(catalog)
    }

    fn trusts(&self, state: &str) -> bool {
        self.0.trusts(state)
    }
}
