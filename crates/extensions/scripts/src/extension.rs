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

use super::{GuardedKind, Scripts, admin};

/// A node with guards waits this long for its scripts before it reports itself ready, because a missing guard refuses
/// clients.
const LOAD_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct ScriptsExtension(pub(super) Arc<Scripts>);

/// Adds the admin routes of scripts to a node, and their tasks, guards, metrics and view.
pub fn register(scripts: Arc<Scripts>, registry: &mut Registry) {
    registry.admin.push(admin::routes(Arc::clone(&scripts)));
    registry.extensions.push(Arc::new(ScriptsExtension(scripts)));
}

impl Extension for ScriptsExtension {
    fn enter<'a>(&'a self, phase: Phase<'a>, node: &'a Arc<Node>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let scripts = &self.0;
            match phase {
                Phase::Running => {
                    node.supervise("logic", scripts, Scripts::run);
                    let settings = node.settings.load();
                    let has_guards = settings.permissions_script.is_some()
                        || settings.channels.iter().any(|entry| entry.guard.is_some());
                    if has_guards && tokio::time::timeout(LOAD_TIMEOUT, scripts.loaded()).await.is_err() {
                        tracing::warn!(
                            "node starts without its scripts; their guards refuse clients until it has them"
                        );
                    }
                }
                // Timers and computed symbols move to other nodes.
                Phase::Draining => scripts.draining.cancel(),
                Phase::EndingPrograms(deadline) => {
                    let timeout = deadline.left_for_handovers().saturating_sub(deadline.reserve());
                    node.lifecycle.departure.step("scripts", scripts.finish_calls(timeout)).await;
                }
                _ => {}
            }
        })
    }

    fn serve_peers(&self, handlers: &mut Handlers) {
        let scripts = Arc::clone(&self.0);
        handlers.serve(move |_, request| Arc::clone(&scripts).answer(request));
    }

    fn guard(&self, entry: &ChannelSetting, channel: Arc<dyn Kind>) -> Arc<dyn Kind> {
        let Some(script) = &entry.guard else { return channel };
        Arc::new(GuardedKind::new(channel, &self.0.runner, script, entry))
    }
}
