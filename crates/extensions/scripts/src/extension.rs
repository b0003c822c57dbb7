//! Starts and drains the scripts of a node, and puts their guards in front of channels.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use tickwire_access::settings::ChannelSetting;
use tickwire_channels::Kind;
use tickwire_node::{
    Node,
    extension::{Extension, Phase, Registry},
};
use tickwire_pubsub::requests::Handlers;

use super::{GuardedKind, Logic, admin};

/// A node with guards waits this long for its scripts before it is ready, because it refuses their clients until then.
const LOAD_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Scripting(pub(super) Arc<Logic>);

pub fn register(logic: Arc<Logic>, registry: &mut Registry) {
    registry.admin.push(admin::routes(Arc::clone(&logic)));
    registry.extensions.push(Arc::new(Scripting(logic)));
}

impl Extension for Scripting {
    fn enter<'a>(&'a self, phase: Phase<'a>, node: &'a Arc<Node>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let logic = &self.0;
            match phase {
                Phase::Running => {
                    node.supervise("logic", logic, Logic::run);
                    let settings = node.settings.load();
                    let has_guards =
                        settings.rights_script.is_some() || settings.channels.iter().any(|entry| entry.guard.is_some());
                    if has_guards && tokio::time::timeout(LOAD_TIMEOUT, logic.loaded()).await.is_err() {
                        tracing::warn!(
                            "node starts without its scripts; their guards refuse clients until it has them"
                        );
                    }
                }
                // Timers and computed symbols move to other nodes.
                Phase::Draining => logic.draining.cancel(),
                Phase::EndingPrograms(deadline) => {
                    let timeout = deadline.left_for_handovers().saturating_sub(deadline.reserve());
                    node.lifecycle.departure.step("scripts", logic.finish_calls(timeout)).await;
                }
                _ => {}
            }
        })
    }

    fn serve_peers(&self, handlers: &mut Handlers) {
        let logic = Arc::clone(&self.0);
        handlers.serve(move |_, request| Arc::clone(&logic).answer(request));
    }

    fn guard(&self, entry: &ChannelSetting, channel: Arc<dyn Kind>) -> Arc<dyn Kind> {
        let Some(script) = &entry.guard else { return channel };
        Arc::new(GuardedKind::new(channel, &self.0.scripts, script, entry))
    }
}
