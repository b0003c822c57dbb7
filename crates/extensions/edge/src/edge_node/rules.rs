//! Applies the rules that the core cluster sends.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use tickwire_access::settings::CoreRules;
use tickwire_edge_rules::Rules;
use tickwire_node::Node;

use super::EdgeNode;
use crate::core_rules;

/// How long the first clients of a new edge node wait for the rules. Without rules, they are refused.
const RULES_TIMEOUT: Duration = Duration::from_secs(5);

impl EdgeNode {
    /// The last rules that the core cluster has sent. Before the first ones, these allow nothing.
    pub fn core_rules(&self) -> Arc<CoreRules> {
        let rules: Arc<Rules> = self.rules.borrow().clone().unwrap_or_default();
        Arc::new(core_rules::decode(&rules))
    }

    /// Starts a task that calls `apply` whenever the rules differ from those in force. The result resolves when the
    /// node has its first rules, or has waited long enough for them.
    pub fn follow_rules<Apply>(self: &Arc<Self>, node: &Arc<Node>, apply: Apply) -> BoxFuture<'static, ()>
    where
        Apply: Fn(Arc<CoreRules>) -> BoxFuture<'static, ()> + Clone + Send + Sync + 'static,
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

    async fn apply_rules(&self, node: &Node, apply: &(impl Fn(Arc<CoreRules>) -> BoxFuture<'static, ()> + Sync)) {
        let mut changes = self.rules.subscribe();
        loop {
            let rules = self.core_rules();
            if node.settings.load().core_rules.as_ref() != Some(&rules) {
                apply(rules).await;
                tracing::info!("the rules of the core cluster apply");
            }

            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}
