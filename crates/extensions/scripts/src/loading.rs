//! Follows the catalog, and compiles, starts and stops the versions that it names.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::join_all;
use hashbrown::HashMap;
use tickwire_config::parse_duration;
use tickwire_logic::{Compiled, Hook, NO_ENGINES, STACK_BYTES, VersionId, Versions};
use tickwire_pubsub::Topic;
use tickwire_runtime::compute::lower_priority;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    ScriptError, Scripts,
    apply::ANSWERS_MAX,
    catalog::{Catalog, decompress},
    checks::{check_states, edge_locations_without_states},
    commit::Committer,
    runner::{Recording, RunningVersions, Script, Stats, ThreadKind, Version},
    states::{ListedStates, StateCopy, topic_of},
};

/// How long a version waits for its states. The node tries it again afterwards.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause before a version is loaded again after a temporary failure.
const RETRY: Duration = Duration::from_secs(1);

/// How many versions stay compiled between their check and their appearance in the catalog.
const CHECKED_MAX: usize = 4;

/// A script of this node, with its tasks.
struct Loaded {
    script: Arc<Script>,
    /// Whether nothing is left to retry: each version that the catalog names either runs, or has failed permanently.
    is_settled: bool,
    /// Dropping it withdraws this node from the election that decides where the timer and the formulas run.
    singleton: Option<DropGuard>,
    /// The script's internal state. It is opened once a version has the hook `leave` or `timer`.
    receipts: Option<Arc<StateCopy>>,
    /// Dropping it stops maintaining the member list.
    members: Option<DropGuard>,
}

impl Scripts {
    pub(super) async fn follow_catalog(self: &Arc<Self>) {
        while self.catalog.get().is_none() {
            match Catalog::open(&self.states).await {
                Some(catalog) => drop(self.catalog.set(catalog)),
                None => tokio::time::sleep(RETRY).await,
            }
        }

        let Some(catalog) = self.catalog.get() else { return };
        let mut changes = catalog.changes();
        let mut reloads = self.core.settings.reloads();
        let mut loaded: BTreeMap<String, Loaded> = BTreeMap::new();
        loop {
            let wanted = catalog.scripts();
            for (name, gone) in loaded.extract_if(.., |name, _| !wanted.contains_key(name)) {
                self.runner.remove(&gone.script);
                self.forget_timer(&gone.script, gone.receipts.as_deref());
                tracing::info!(script = name, "a script was removed");
            }

            for name in wanted.keys() {
                loaded.entry(name.clone()).or_insert_with(|| self.add_script(name));
            }
            join_all(loaded.values_mut().zip(wanted.values()).map(|(it, versions)| self.update(catalog, it, versions)))
                .await;
            self.runner.tap.set_wanted(loaded.values().any(|it| it.script.running().has(Hook::Quote)));
            self.runner.release_early_messages();
            self.loads.send_modify(|loads| *loads += 1);

            tokio::select! {
                _ = changes.changed() => {}
                Ok(()) = reloads.changed() => loaded.values_mut().for_each(|it| it.is_settled = false),
                () = tokio::time::sleep(RETRY), if loaded.values().any(|it| !it.is_settled) => {}
            }
        }
    }

    fn add_script(self: &Arc<Self>, name: &str) -> Loaded {
        let (effects, answers) = mpsc::channel(ANSWERS_MAX);
        // It ends when the script and its last call are dropped.
        self.spawn("script effects", Arc::clone(self).apply_effects(answers));
        let commits = [ThreadKind::Guards, ThreadKind::Hooks].map(|thread| {
            let (commits, attempts) = mpsc::channel(ANSWERS_MAX);
            self.spawn("script changes", Committer::new(self, name, thread).run(attempts));
            commits
        });
        Loaded {
            script: Arc::new(Script::new(name, self.runner.config.wait, effects, commits)),
            is_settled: false,
            singleton: None,
            receipts: None,
            members: None,
        }
    }

    async fn update(self: &Arc<Self>, catalog: &Catalog, loaded: &mut Loaded, versions: &Versions) {
        let script = Arc::clone(&loaded.script);
        let before = script.running();
        if loaded.is_settled && before.revision == versions.revision {
            return;
        }

        loaded.is_settled = true;
        let mut ready = HashMap::new();
        for (id, percentage) in versions.running() {
            match self.load(catalog, &script, id).await {
                Ok(version) => {
                    version.stats.watch(versions.revision, versions.watched_until(id), &self.rollbacks);
                    if before.percentage_of(id) != Some(percentage)
                        || !before.versions().any(|it| Arc::ptr_eq(it, &version))
                    {
                        tracing::info!(
                            script = version.stats.label,
                            share = percentage.percent(),
                            "a version of a script runs"
                        );
                    }
                    ready.insert(id, version);
                }
                Err(error) => {
                    loaded.is_settled &= error.code != "logic_unavailable";
                    let stats = script.stats_of(id, None);
                    stats.set_error(&error.message);
                    tracing::error!(script = stats.label, code = error.code, %error, "a version of a script cannot run on this node");
                }
            }
        }

        let running = RunningVersions {
            revision: versions.revision,
            current: versions.current.as_ref().and_then(|id| ready.remove(id)),
            canary: versions.canary.as_ref().map(|(id, percentage)| (ready.remove(id), *percentage)),
            percentages: versions.running().map(|(id, percentage)| (id.clone(), percentage)).collect(),
        };
        self.keep_receipts(loaded, &running).await;
        if before.has(Hook::Timer) && !running.has(Hook::Timer) {
            self.forget_timer(&script, loaded.receipts.as_deref());
        }

        let is_singleton = running.has(Hook::Timer) || running.has(Hook::Derive);
        // Enable the tap before the revision is announced, so that the hook misses no quote after that.
        if running.has(Hook::Quote) {
            self.runner.tap.set_wanted(true);
        }
        if let Err(error) = self.runner.update(&script, running) {
            loaded.is_settled = false;
            return tracing::error!(%error, "the threads for scripts cannot be started");
        }

        loaded.singleton.take_if(|_| !is_singleton);
        if is_singleton && loaded.singleton.is_none() {
            let ending: CancellationToken = self.draining.child_token();
            loaded.singleton = Some(ending.clone().drop_guard());
            self.spawn("script singleton", Arc::clone(self).run_singleton(script, ending));
        }
    }

    /// Opens the receipts before the first call that needs them.
    async fn keep_receipts(self: &Arc<Self>, loaded: &mut Loaded, running: &RunningVersions) {
        if self.states.are_read_only() || !(running.has(Hook::Leave) || running.has(Hook::Timer)) {
            return;
        }
        loaded.receipts = self.open_receipts(&loaded.script).await;
        match &loaded.receipts {
            Some(receipts) if running.has(Hook::Leave) => {
                loaded.members.get_or_insert_with(|| self.record_members(&loaded.script, receipts));
            }
            Some(_) => {}
            None => {
                loaded.is_settled = false;
                *loaded.script.members.recording.lock() = Recording::Unavailable;
                let script = &*loaded.script.name;
                tracing::warn!(script, "a script cannot record its timer and its members at the moment");
            }
        }
    }

    /// `None` if the state cannot be read now.
    async fn open_receipts(&self, script: &Script) -> Option<Arc<StateCopy>> {
        let topic = Topic::new(&script.receipts).ok()?;
        let receipts = tokio::time::timeout(OPEN_TIMEOUT, self.states.open(&topic)).await.ok()??;
        script.has_receipts.store(true, Relaxed);
        Some(receipts)
    }

    /// Loads a version from the catalog. One that is running or was just checked is not compiled again.
    async fn load(&self, catalog: &Catalog, script: &Script, id: &VersionId) -> Result<Arc<Version>, ScriptError> {
        let label = format!("{}@{id}", script.name);
        let is_same = |version: &&Arc<Version>| version.stats.label == label;
        let running = script.running().versions().find(is_same).map(Arc::clone);
        let checked = {
            let mut checked = self.checked.lock();
            checked.iter().position(|it| is_same(&it)).and_then(|index| checked.remove(index))
        };
        let version = match running.or(checked) {
            Some(version) => version,
            None => {
                let missing =
                    || ScriptError::new("invalid_script", format!("the file of {label} is lost; push it again"));
                let file = catalog.file(&script.name, id).and_then(|record| decompress(&record)).ok_or_else(missing)?;
                self.prepare(&script.name, file.into()).await?
            }
        };

        if let Err(error) = check_states(&self.core.settings.load(), &version.compiled) {
            tracing::error!(script = label, code = error.code, %error, "a state of a script is closed to clients, against the settings");
        }
        for cause in edge_locations_without_states(&self.core.settings.load(), version.manifest()) {
            tracing::warn!(script = label, cause, "edge locations may not read a state of a script");
        }

        script.stats_of(id, Some(&version.stats));
        Ok(version)
    }

    /// Compiles a file, and opens its states.
    pub(super) async fn prepare(&self, name: &str, file: Bytes) -> Result<Arc<Version>, ScriptError> {
        if let Some(reason) = NO_ENGINES {
            return Err(ScriptError::new("logic_unsupported", reason));
        }

        let id = VersionId::of(&file);
        let known =
            self.runner.find(name).and_then(|script| script.all_stats().into_iter().find(|stats| stats.id == id));
        let stats = known.unwrap_or_else(|| Arc::new(Stats::new(name, id)));
        let compiled = self.compile(stats.label.clone(), file).await?;

        let open = async |state: &String| {
            let copy = tokio::time::timeout(OPEN_TIMEOUT, self.states.open(&topic_of(state))).await.ok().flatten();
            let unread =
                || ScriptError::new("logic_unavailable", format!("state:{state} cannot be read at the moment"));
            Ok((topic_of(state).as_str().to_owned(), copy.ok_or_else(unread)?))
        };
        let mut states = HashMap::new();
        for state in &compiled.manifest().states {
            states.extend([open(state).await?]);
        }
        Ok(Arc::new(Version { compiled, states: Arc::new(ListedStates(states)), stats }))
    }

    /// Keeps a checked version until the catalog names it, to avoid compiling it twice.
    pub(super) fn keep_checked(&self, version: Arc<Version>) {
        let mut checked = self.checked.lock();
        checked.retain(|other| other.stats.label != version.stats.label);
        checked.truncate(CHECKED_MAX - 1);
        checked.push_front(version);
    }

    /// Each file gets a thread, because the compiler has no time limit and needs a large stack.
    pub(super) async fn compile(&self, label: String, file: Bytes) -> Result<Compiled, ScriptError> {
        let (sender, compiled) = oneshot::channel();
        let limits = self.runner.config.limits;
        let compile = move || {
            lower_priority();
            drop(sender.send(Compiled::new(&label, &file, limits, parse_duration)));
        };

        let thread = std::thread::Builder::new().name("logic-compiler".to_owned()).stack_size(STACK_BYTES);
        thread
            .spawn(compile)
            .map_err(|error| ScriptError::new("logic_unavailable", format!("no thread for the compiler: {error}")))?;
        let compiled = compiled
            .await
            .map_err(|_| ScriptError::new("invalid_script", "the compiler has crashed; see the log of the node"))?;
        compiled.map_err(|failure| ScriptError::new("invalid_script", failure.message))
    }
}
