//! Applies the rules that the core cluster sends.

use std::{any::Any, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use tickwire_access::settings::UpstreamRules;
use tickwire_edge_rules::Rules;
use tickwire_node::Node;

use super::EdgeNode;
use crate::core_rules::{self, CoreRules};

/// How long the first clients of a new edge node wait for the rules. Without rules, they are refused.
const RULES_TIMEOUT: Duration = Duration::from_secs(5);

impl EdgeNode {
    /// The last rules that the core cluster has sent. Before the first ones, these allow nothing.
    pub fn upstream_rules(&self) -> Arc<dyn UpstreamRules> {
        Arc::new(self.core_rules())
    }

    fn core_rules(&self) -> CoreRules {
        let rules: Arc<Rules> = self.rules.borrow().clone().unwrap_or_default();
        core_rules::decode(&rules)
    }

    /// Starts a task that calls `apply` whenever the rules differ from those in force. The result resolves when the
    /// node has its first rules, or has waited long enough for them.
    pub fn follow_rules<Apply>(self: &Arc<Self>, node: &Arc<Node>, apply: Apply) -> BoxFuture<'static, ()>
    where
        Apply: Fn(Arc<dyn UpstreamRules>) -> BoxFuture<'static, ()> + Clone + Send + Sync + 'static,
    {
        let mut applied = node.settings.reloads();
        let has_rules = self.rules.borrow().is_some();

        let parts = (Arc::clone(self), Arc::clone(node), apply);
        node.supervise("rules of the core", &parts, |(edge, node, apply), cancel| async move {
            cancel.run_until_cancelled(edge.apply_rules(&node, &apply)).await;
        });

        let stop = node.lifecycle.stop.clone();
        Box::pin(async move {
            if has_rules {
                return;
            }
            tokio::select! {
                _ = applied.changed() => {}
                () = stop.drain_requested() => {}
                () = tokio::time::sleep(RULES_TIMEOUT) => {
                    tracing::warn!("the core cluster has not sent its rules; the node refuses all clients until it has");
                }
            }
        })
    }

    async fn apply_rules(
        &self,
        node: &Node,
        apply: &(impl Fn(Arc<dyn UpstreamRules>) -> BoxFuture<'static, ()> + Sync),
    ) {
        let mut changes = self.rules.subscribe();
        loop {
            let rules = self.core_rules();
            let in_force = node.settings.load().upstream_rules.clone();
            if in_force.as_deref().and_then(|rules| (rules as &dyn Any).downcast_ref()) != Some(&rules) {
                apply(Arc::new(rules)).await;
                tracing::info!("the rules of the core cluster apply");
            }

            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}
