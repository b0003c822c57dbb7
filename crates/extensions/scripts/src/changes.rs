//! Changes the versions of a script for the whole cluster, at an operator's request or as an automatic rollback.

use std::{
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::future::join_all;
use hashbrown::HashMap;
use serde_json::{Value, json};
use tickwire_logic::{Compiled, Hook, NO_ENGINES, Percentage, VersionChange, VersionId, Versions};
use tickwire_topics::events;

use super::{
    ScriptError, Scripts,
    catalog::{Catalog, compress, decompress},
    checks::{GuardUses, check_computed_symbols, check_guards, check_states},
    runner::Rollback,
    wire::{Checked, ScriptRequest},
};

/// How long a node may take to compile a file and to open its states.
const CHECK_DEADLINE: Duration = Duration::from_secs(10);

/// How long the response to an operator waits for each node to apply the change.
const RUN_DEADLINE: Duration = Duration::from_secs(3);

/// The pause before a refused rollback is tried again, because each attempt compiles the earlier version.
const ROLLBACK_RETRY: Duration = Duration::from_secs(2);

/// The result of a change.
#[derive(Debug)]
pub(crate) struct Changed {
    pub(crate) versions: Versions,
    /// The number of nodes that run it.
    pub(crate) nodes: usize,
    pub(crate) warnings: Vec<String>,
}

impl Scripts {
    /// Adds a version, and runs it for a percentage of the subjects. `by` is the name of the operator's API key.
    pub(crate) async fn push(
        self: &Arc<Self>,
        name: &str,
        file: Bytes,
        percentage: Percentage,
        by: &str,
    ) -> Result<Changed, ScriptError> {
        if self.core.settings.load().is_edge() {
            return Err(ScriptError::not_at_edge());
        }

        let catalog = self.catalog().await?;
        let mut warnings = self.check_everywhere(name, &file, percentage).await?;
        if self.core.settings.load().config.store.place.is_none() {
            warnings.push("there is no [store], so the script is lost when all nodes have ended".to_owned());
        }

        let change = VersionChange::Push { id: VersionId::of(&file), percentage, by: by.to_owned() };
        let compressed = tokio::task::spawn_blocking(move || compress(&file)).await;
        let compressed = compressed.map_err(|error| ScriptError::new("logic_unavailable", error.to_string()))?;
        let versions = catalog.change(name, Some(&change), Some(&compressed)).await?;
        Ok(self.announce(name, versions, warnings, by).await)
    }

    /// Runs a version that was pushed earlier.
    pub(crate) async fn use_version(
        self: &Arc<Self>,
        name: &str,
        id: VersionId,
        percentage: Percentage,
        by: &str,
    ) -> Result<Changed, ScriptError> {
        let catalog = self.catalog().await?;
        // If the file is missing, `Catalog::change` reports the unknown version.
        let warnings = match catalog.file(name, &id).and_then(|record| decompress(&record)) {
            Some(file) => self.check_everywhere(name, &file.into(), percentage).await?,
            None => Vec::new(),
        };
        let versions = catalog.change(name, Some(&VersionChange::Use { id, percentage }), None).await?;
        Ok(self.announce(name, versions, warnings, by).await)
    }

    /// Rolls back to the previous version. Other nodes are not asked to check it, because a rollback must also work
    /// during a fault.
    pub(crate) async fn back(self: &Arc<Self>, name: &str, by: &str) -> Result<Changed, ScriptError> {
        let (versions, warnings) = self.restore(self.catalog().await?, name, &VersionChange::Back).await?;
        Ok(self.announce(name, versions, warnings, by).await)
    }

    /// Applies a manual or an automatic rollback. It fails only if the computed symbols of the earlier version conflict
    /// with the current scripts. Other problems become warnings.
    async fn restore(
        &self,
        catalog: &Catalog,
        name: &str,
        change: &VersionChange,
    ) -> Result<(Versions, Vec<String>), ScriptError> {
        let mut warnings = Vec::new();
        if let Some(earlier) = self.restored_by(catalog, name, change).await {
            check_computed_symbols(&self.runner, name, &earlier, Percentage::ALL)?;
            let settings = self.core.settings.load();
            warnings = check_guards(&settings, name, &earlier).unwrap_or_else(|error| vec![error.message]);
            warnings.extend(check_states(&settings, &earlier).err().map(|error| error.message));
        }
        Ok((catalog.change(name, Some(change), None).await?, warnings))
    }

    /// The version that a rollback would start. `None` if it only ends a canary, or if it has an error, which the
    /// change itself or the loading then reports.
    async fn restored_by(&self, catalog: &Catalog, name: &str, change: &VersionChange) -> Option<Compiled> {
        let versions = catalog.versions(name).filter(|versions| versions.canary.is_none())?;
        let id = versions.changed(change, 0).ok()?.current?;
        let file = decompress(&catalog.file(name, &id)?)?;
        self.compile(format!("{name}@{id}"), file.into()).await.ok()
    }

    /// Removes a script with all its versions.
    pub(crate) async fn remove(self: &Arc<Self>, name: &str, by: &str) -> Result<Changed, ScriptError> {
        let GuardUses { rights, topics } = GuardUses::of(&self.core.settings.load(), name);
        if rights || topics {
            let message = format!(
                "{name} is a guard, so all its clients would be refused; first remove logic = {name:?} from the settings"
            );
            return Err(ScriptError::new("script_in_use", message));
        }
        let versions = self.catalog().await?.change(name, None, None).await?;
        Ok(self.announce(name, versions, Vec::new(), by).await)
    }

    /// All versions of all scripts.
    pub(crate) async fn list(&self) -> Result<Vec<Value>, ScriptError> {
        let mut rows = Vec::new();
        for (name, versions) in self.catalog().await?.scripts() {
            rows.extend(versions.kept.iter().rev().map(|kept| {
                let percentage = versions.running().find(|(id, _)| **id == kept.id).map_or(0.0, |(_, percentage)| percentage.percent());
                json!({"script": name, "version": kept.id, "share_percent": percentage, "pushed_at": kept.pushed_us, "pushed_by": kept.pushed_by,
                    "withdrawn": kept.rolled_back})
            }));
        }
        Ok(rows)
    }

    async fn catalog(&self) -> Result<&Catalog, ScriptError> {
        if let Some(reason) = NO_ENGINES {
            return Err(ScriptError::new("logic_unsupported", reason));
        }
        let _ = tokio::time::timeout(RUN_DEADLINE, self.loaded()).await;
        let unread = "the node has not read the scripts yet; it waits for other nodes or for the store";
        self.catalog.get().ok_or_else(|| ScriptError::new("logic_unavailable", unread))
    }

    /// Asks each connected node to compile a file, and to check it against its settings. Returns the warnings.
    async fn check_everywhere(
        self: &Arc<Self>,
        name: &str,
        file: &Bytes,
        percentage: Percentage,
    ) -> Result<Vec<String>, ScriptError> {
        let version = self.prepare(name, file.clone()).await?;
        check_states(&self.core.settings.load(), &version.compiled)?;
        let mut warnings = check_guards(&self.core.settings.load(), name, &version.compiled)?;
        check_computed_symbols(&self.runner, name, &version.compiled, percentage)?;

        let is_guard = [Hook::Rights, Hook::Join, Hook::Message].into_iter().any(|hook| version.manifest().has(hook));
        let has_current = self.catalog().await?.versions(name).is_some_and(|versions| versions.current.is_some());
        if is_guard && percentage < Percentage::ALL && !has_current {
            warnings
                .push(format!("{name} has no version for all, so its guards refuse the clients outside of the share"));
        }

        self.keep_checked(version);

        let peers = &self.core.peers;
        let view = peers.view();
        let others = view.members().iter().filter(|member| member.linked && member.node != *peers.local());
        let request = ScriptRequest { name: name.to_owned(), file: file.clone(), revision: 0 };
        let answers = join_all(others.clone().map(|member| peers.ask(&member.node, &request, CHECK_DEADLINE))).await;

        for (member, answer) in others.zip(answers) {
            let node = &member.node.name;
            match answer {
                Ok(Ok(more)) => {
                    warnings.extend(more.into_iter().filter(|it| !warnings.contains(it)).collect::<Vec<_>>())
                }
                Ok(Err(ScriptError { code, message })) => {
                    return Err(ScriptError::new(code, format!("on the node {node}: {message}")));
                }
                Err(error) => warnings.push(format!("the node {node} has not checked the script: {error}")),
            }
        }
        Ok(warnings)
    }

    /// Logs a change, and waits until the nodes run it.
    async fn announce(
        self: &Arc<Self>,
        name: &str,
        versions: Versions,
        mut warnings: Vec<String>,
        by: &str,
    ) -> Changed {
        let running = describe(name, &versions);
        tracing::info!(script = name, running, key = by, "an operator has changed the versions of a script");
        self.publish_event("logic_changed", &running);

        let peers = &self.core.peers;
        let request = ScriptRequest { name: name.to_owned(), file: Bytes::new(), revision: versions.revision };
        let view = peers.view();
        let others = view.members().iter().filter(|member| member.linked && member.node != *peers.local());
        let others = others.map(|member| &member.node);
        let answers =
            join_all(others.clone().map(|node| peers.ask(node, &request, RUN_DEADLINE + Duration::from_secs(1))));
        let (own, answers) = tokio::join!(Arc::clone(self).answer(request), answers);

        let mut nodes = 0;
        for (node, answer) in [(peers.local(), Ok(own))].into_iter().chain(others.zip(answers)) {
            match answer.map_err(|error| error.to_string()).and_then(|answer| answer.map_err(|error| error.message)) {
                Ok(_) => nodes += 1,
                Err(cause) => warnings.push(format!("the node {} does not run the change: {cause}", node.name)),
            }
        }
        Changed { versions, nodes, warnings }
    }

    /// Answers the request of a node that changes the versions.
    pub(super) async fn answer(self: Arc<Self>, ScriptRequest { name, file, revision }: ScriptRequest) -> Checked {
        if file.is_empty() {
            return self.await_revision(&name, revision).await.map(|()| Vec::new());
        }

        // Wait for the catalog first. Before a node has joined its cluster, it would consider itself the leader of each
        // state that the script opens.
        self.catalog().await?;
        let version = self.prepare(&name, file).await?;
        check_states(&self.core.settings.load(), &version.compiled)?;
        let warnings = check_guards(&self.core.settings.load(), &name, &version.compiled)?;

        self.keep_checked(version);
        Ok(warnings)
    }

    async fn await_revision(&self, name: &str, revision: i64) -> Result<(), ScriptError> {
        self.catalog().await?;
        let has_it = |_: &u64| match self.runner.find(name) {
            Some(script) => revision != 0 && script.running().revision >= revision,
            None => revision == 0,
        };
        let mut loads = self.loads.subscribe();
        if tokio::time::timeout(RUN_DEADLINE, loads.wait_for(has_it)).await.is_err() {
            return Err(ScriptError::new(
                "logic_unavailable",
                "it has not got the change in time, and will run it later",
            ));
        }

        let Some(script) = self.runner.find(name) else { return Ok(()) };
        let running = script.running();
        let is_missing =
            |id: &VersionId| running.percentage_of(id).is_some() && running.versions().all(|it| it.stats.id != *id);
        let missing = script.all_stats().into_iter().find(|stats| is_missing(&stats.id));
        missing.map_or(Ok(()), |stats| Err(ScriptError::new("invalid_script", stats.last_error().unwrap_or_default())))
    }

    /// Rolls back each new version that has failed too often on this node.
    pub(super) async fn roll_back_failing(&self) {
        let mut rollbacks = self.waiting_rollbacks.lock().await;
        let mut refused: HashMap<Arc<str>, (i64, Instant)> = HashMap::new();
        while let Some(Rollback { script, id, revision, error }) = rollbacks.recv().await {
            let Some(catalog) = self.catalog.get() else { continue };
            refused.retain(|_, (_, retry_at)| Instant::now() < *retry_at);
            if refused.get(&script).is_some_and(|(refused, _)| *refused == revision) {
                continue;
            }

            let label = format!("{script}@{id}");
            match self
                .restore(catalog, &script, &VersionChange::AutomaticRollback { revision, error: error.clone() })
                .await
            {
                Ok((versions, _)) => {
                    let running = describe(&script, &versions);
                    tracing::warn!(
                        script = label,
                        running,
                        error,
                        "a version of a script was withdrawn after its failures"
                    );
                    self.publish_event("logic_withdrawn", &format!("{label}, now {running}: {error}"));
                    let stats = self.runner.find(&script).map(|script| script.all_stats()).unwrap_or_default();
                    for stats in stats.iter().filter(|stats| stats.id == id) {
                        stats.rollbacks.fetch_add(1, Ordering::Relaxed);
                    }
                }
                // Another node or an operator was faster.
                Err(ScriptError { code: "no_such_version" | "no_such_script", .. }) => {}
                Err(cause) => {
                    tracing::error!(script = label, %cause, "a failing version of a script cannot be withdrawn");
                    refused.insert(script, (revision, Instant::now() + ROLLBACK_RETRY));
                }
            }
        }
    }

    fn publish_event(&self, name: &'static str, detail: &str) {
        self.spawn(
            "script event",
            events::publish_one(Arc::clone(&self.core.rooms), name, &self.core.peers.local().name, detail, 1),
        );
    }
}

/// `words@3f2a9c1e 95%, words@77b0e1d2 5%`
fn describe(name: &str, versions: &Versions) -> String {
    let running: Vec<_> =
        versions.running().map(|(id, percentage)| format!("{name}@{id} {}%", percentage.percent())).collect();
    if running.is_empty() { format!("no version of {name}") } else { running.join(", ") }
}
