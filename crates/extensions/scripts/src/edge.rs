//! Selects the scripts that edge nodes get, which are those whose running versions all have `edge = true`. It also has
//! the health checks of scripts on an edge node.

use std::{collections::BTreeSet, sync::Arc};

use hashbrown::HashSet;
use tickwire_access::authorizer::Authorizer as _;
use tickwire_broker::fingerprint;
use tickwire_logic::{Hook, NO_ENGINES, Versions};
use tickwire_pubsub::{Epoch, Stamp};
use tickwire_runtime::lifecycle::Check;
use tickwire_state::{Records, Update};
use tokio::sync::watch;

use super::{
    Scripts,
    catalog::{file_key, script_key},
    runner::{RunningVersions, Version},
    states::topic_of,
};

fn is_for_edge(running: &RunningVersions) -> bool {
    running.versions().count() == running.percentages.len() && running.versions().all(|it| it.manifest().is_for_edge)
}

impl Scripts {
    /// Counts how often this node has brought its scripts in line with the catalog. It is 0 until the first time.
    pub fn loads(&self) -> watch::Receiver<u64> {
        self.loads.subscribe()
    }

    /// Without the script of `auth.logic`, an edge node refuses every token, so it is not ready. Any other missing
    /// guard only closes its own topics, so its check is optional.
    pub(super) fn checks_at_edge(&self) -> Vec<Check> {
        let settings = self.core.settings.load();
        if !settings.is_edge() {
            return Vec::new();
        }
        let rights = settings.permissions_script.as_deref().map(|name| {
            Check::new(format!("script {name}"), self.problem_of(name, |version| version.manifest().has(Hook::Rights)))
        });

        let guards: BTreeSet<_> = settings.channels.iter().filter_map(|entry| entry.guard.as_deref()).collect();
        let check =
            |name: &str| Check::optional(format!("guard {name}"), self.problem_of(name, Version::guards_topics));
        rights.into_iter().chain(guards.into_iter().map(check)).collect()
    }

    /// Why a guard refuses clients with `logic_unavailable`.
    fn problem_of(&self, name: &str, has_hook: fn(&Version) -> bool) -> Option<String> {
        let Some(script) = self.runner.find(name) else {
            return Some("is not loaded; push it to the core cluster with edge = true".to_owned());
        };
        let running = script.running();
        if running.current.is_none() || running.versions().count() < running.percentages.len() {
            let cause =
                script.all_stats().into_iter().filter(|it| running.lacks(&it.id)).find_map(|it| it.last_error());
            return Some(
                format!("cannot run: {}", cause.as_deref().unwrap_or("no version is loaded")).replace('\n', " "),
            );
        }
        let lacks_hook = running.versions().any(|version| !has_hook(version));
        lacks_hook.then(|| "lacks the hook that admits clients".to_owned())
    }

    /// Whether a running script uses this state.
    pub fn trusts(&self, topic: &str) -> bool {
        self.runner.trusts(topic)
    }

    /// Whether a script that edge nodes run uses a state.
    pub fn is_used_at_edge(&self, topic: &str) -> bool {
        let uses = |running: Arc<RunningVersions>| {
            let mut states = running.versions().flat_map(|version| &version.manifest().states);
            is_for_edge(&running) && states.any(|state| topic_of(state).as_str() == topic)
        };
        self.runner.all().values().map(|script| script.running()).any(uses)
    }

    /// Reduces a snapshot of the catalog to the scripts for edge nodes. The epoch of the result is a fingerprint of its
    /// content. `None` if this node has not loaded the scripts of this snapshot yet.
    pub fn catalog_for_edge(&self, mut catalog: Update<Records>) -> Option<Update<Records>> {
        // A build without engines cannot tell which scripts are for edge nodes, and an empty catalog would remove them
        // there.
        if NO_ENGINES.is_some() {
            return None;
        }

        let mut keys = HashSet::new();
        let mut revisions = Vec::new();
        for (key, record) in catalog.part.records.iter().filter(|(_, record)| record.is_live()) {
            let Some(name) = key.strip_prefix(&script_key("")) else { continue };
            let versions: Versions = serde_json::from_slice(&bytes::Bytes::from(record.to_json())).ok()?;
            let running = self.runner.find(name)?.running();
            if running.revision != versions.revision {
                return None;
            }
            if is_for_edge(&running) {
                keys.extend(running.percentages.iter().map(|(id, _)| file_key(name, id)).chain([script_key(name)]));
                revisions.extend(name.bytes().chain(running.revision.to_le_bytes()));
            }
        }

        catalog.part.records.retain(|(key, record)| record.is_live() && keys.contains(&**key));
        if catalog.part.records.len() != keys.len() {
            return None;
        }

        let epoch = Epoch { clock: fingerprint(&[&revisions]), ..Epoch::default() };
        Some(Update { last: Stamp { epoch, seq: catalog.last.seq.max(1) }, past: Some(Vec::new()), ..catalog })
    }
}
