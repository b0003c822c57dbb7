//! Reloads the configuration on SIGHUP. Settings that can change without a restart change together, or not at all after an error. Files with keys
//! and instruments also take effect on their own, without a signal.
//!
//! [`plan`] is pure. It decides which changes apply at once and which ones need a restart. The settings that need one are marked where
//! `config` reads them.

mod watch;

use std::{
    collections::{HashMap, HashSet},
    fmt,
    os::unix::fs::FileTypeExt as _,
    path::PathBuf,
    sync::Arc,
    time::Instant,
};

use ::metrics::{counter, gauge};
use parking_lot::Mutex;
use tickwire_access::{settings, settings::ActiveSettings};
use tickwire_channels::Router;
use tickwire_config as config;
use tickwire_config::{Config, ConfigErrors, Entry, FileRole, MountedFile, Origin, Problem, Sources};
use tickwire_custom::ApplySettings;
use tickwire_node::extension::Phase;
use tickwire_pubsub::ticks_every;
use tickwire_runtime::{metrics, part_settings, telemetry};
use tokio_util::sync::CancellationToken;

use self::watch::FileWatch;
use super::{EXTENSIONS, Server};

/// How a new configuration changes a running node.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The new configuration, with the old values of settings that need a restart.
    pub(crate) config: Config,
    /// Changes that apply at once, as `key: old -> new`.
    pub(crate) applied: Vec<String>,
    /// Changes that need a restart.
    pub(crate) waiting: Vec<String>,
}

/// Compares the configuration in force with a new one.
pub(crate) fn plan(old: &Config, mut new: Config) -> Plan {
    let (mut applied, mut waiting) = (Vec::new(), Vec::new());
    let settings = merge(&old.entries, &new.entries);
    for setting in settings.iter().filter(|setting| setting.has_changed()) {
        if setting.needs_restart() { waiting.push(setting.to_string()) } else { applied.push(setting.to_string()) }
    }
    // The values of secrets are masked, so a changed secret looks unchanged in the entries.
    if old.auth != new.auth && !applied.iter().any(|change| change.starts_with("auth")) {
        applied.push("auth: changed secret".to_owned());
    }
    let is_reported = waiting.iter().any(|change| change.starts_with("bars."));
    if old.bars.calendar != new.bars.calendar && !is_reported {
        let calendars = old.bars.calendar.as_ref().zip(new.bars.calendar.as_ref());
        let is_file = calendars.is_none_or(|(old, new)| old.lists_same_markets(new));
        waiting.push(
            if is_file { "bars.calendar: changed file" } else { "market.instruments: changed markets" }.to_owned(),
        );
    }
    let in_force = settings.iter().filter_map(|setting| setting.in_force().cloned()).collect();
    new.entries = in_force;
    new.keep_until_restart(old);
    Plan { config: new, applied, waiting }
}

/// A setting with its entries in the old and in the new configuration. At least one of them exists.
struct Setting<'a> {
    old: Option<&'a Entry>,
    new: Option<&'a Entry>,
}

impl Setting<'_> {
    /// A missing entry and an unset value are the same.
    fn has_changed(&self) -> bool {
        let value = |entry: Option<&Entry>| entry.and_then(|entry| entry.value.clone());
        value(self.old) != value(self.new)
    }

    fn needs_restart(&self) -> bool {
        self.new.or(self.old).is_some_and(|entry| entry.needs_restart)
    }

    /// The entry that applies after the reload.
    fn in_force(&self) -> Option<&Entry> {
        if self.needs_restart() { self.old } else { self.new }
    }
}

/// `key: old -> new`.
impl fmt::Display for Setting<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fn value(entry: Option<&Entry>) -> &str {
            entry.and_then(|entry| entry.value.as_deref()).unwrap_or("unset")
        }
        let key = self.new.or(self.old).map_or("", |entry| &entry.key);
        // The address of a relay can have a key.
        if key.starts_with("feed[") && key.ends_with("].url") {
            return write!(f, "{key}: changed");
        }
        write!(f, "{key}: {} -> {}", value(self.old), value(self.new))
    }
}

/// All settings of both configurations, in the order of the new one.
fn merge<'a>(old: &'a [Entry], new: &'a [Entry]) -> Vec<Setting<'a>> {
    let old_by_key: HashMap<_, _> = old.iter().map(|entry| (&entry.key, entry)).collect();
    let new_keys: HashSet<_> = new.iter().map(|entry| &entry.key).collect();
    let present = new.iter().map(|entry| Setting { old: old_by_key.get(&entry.key).copied(), new: Some(entry) });
    let removed = old.iter().filter(|entry| !new_keys.contains(&entry.key));
    present.chain(removed.map(|entry| Setting { old: Some(entry), new: None })).collect()
}

/// Reloads the configuration of a running node.
#[derive(Debug)]
pub(super) struct Reloader {
    sources: Sources,
    node: Arc<Server>,
    files: Mutex<FileWatch>,
}

/// New settings that are checked and ready for use.
struct Prepared {
    snapshot: Arc<ActiveSettings>,
    router: Router,
    level_changed: bool,
    changes: Changes,
}

/// The changes of a [`Plan`], for the log.
struct Changes {
    applied: Vec<String>,
    waiting: Vec<String>,
}

impl Reloader {
    /// Finds the mounted files. Call it first, because a later edit of the configuration may no longer
    /// name the files of the keys in force.
    pub(super) async fn new(sources: Sources, node: Arc<Server>) -> Arc<Self> {
        let reloader = Arc::new(Self { sources, node, files: Mutex::default() });
        reloader.blocking(Self::find_files).await;
        reloader
    }

    /// Handles requests to reload, and changes of mounted files, until the node ends.
    pub(super) async fn run(self: Arc<Self>, cancel: CancellationToken) {
        if check_rereadable(&self.sources).is_err() {
            tracing::warn!(
                "the configuration comes from a pipe, so changes of the secret files that it names need a restart"
            );
        }
        let mut ticks = ticks_every(watch::INTERVAL);
        let mut are_sources_valid = true;
        loop {
            let has_files = !self.files.lock().is_empty();
            let outcome = tokio::select! {
                () = cancel.cancelled() => return,
                () = self.node.lifecycle.stop.reload_requested() => {
                    let log = |error: &_| tracing::error!("cannot reload the configuration; the old one stays in force:\n{error}");
                    are_sources_valid = self.reload().await.inspect_err(log).is_ok();
                    Some(are_sources_valid)
                }
                _ = ticks.tick(), if has_files => self.reload_files().await.then_some(true),
            };
            gauge!(metrics::RELOAD_OK).set(f64::from(are_sources_valid && !self.files.lock().has_refused()));
            if let Some(is_ok) = outcome {
                count_reload(is_ok);
            }
        }
    }

    async fn reload(self: &Arc<Self>) -> Result<(), ConfigErrors> {
        let _changing = self.node.settings.changing.lock().await;
        let (prepared, apply_app_table) = self.blocking(|reloader, _| reloader.read_sources()).await?;
        let changes = self.apply(prepared);
        apply_app_table();
        let settings = self.node.settings.load();
        self.node.enter(Phase::Reloading).await;
        self.node.feeds.replace(&settings).await;
        self.node.enter(Phase::Reloaded).await;
        self.blocking(Self::find_files).await;
        report(changes);
        Ok(())
    }

    /// Returns whether a file has changed the settings.
    async fn reload_files(self: &Arc<Self>) -> bool {
        let _changing = self.node.settings.changing.lock().await;
        let Some(prepared) = self.blocking(Self::read_files).await else { return false };
        report(self.apply(prepared));
        true
    }

    /// Runs a step that reads files.
    async fn blocking<T: Send + 'static>(self: &Arc<Self>, step: fn(&Self, &mut FileWatch) -> T) -> T {
        let reloader = Arc::clone(self);
        let done = tokio::task::spawn_blocking(move || step(&reloader, &mut reloader.files.lock())).await;
        done.unwrap_or_else(|crashed| std::panic::resume_unwind(crashed.into_panic()))
    }

    fn find_files(&self, files: &mut FileWatch) {
        files.replace(
            MountedFile::all(self.sources.clone(), &self.node.settings.load().config, EXTENSIONS),
            |_| true,
            Instant::now(),
        );
    }

    fn apply(&self, Prepared { snapshot, router, level_changed, changes }: Prepared) -> Changes {
        if level_changed {
            telemetry::set_level(&snapshot.config.log.level);
        }
        let limits = &snapshot.config.limits;
        self.node.limiter.set(limits.connections_for(part_settings::open_files()), limits);
        self.node.put_in_force(snapshot, router);
        changes
    }

    /// Does everything that can fail, before anything is changed.
    fn read_sources(&self) -> Result<(Prepared, ApplySettings), ConfigErrors> {
        check_rereadable(&self.sources)?;
        let old = self.node.settings.load();
        let (new, apply_app_table) = self.node.program.prepare(self.sources.clone(), EXTENSIONS, Some(&old.config))?;

        let plan = plan(&old.config, new);
        for warning in &plan.config.warnings {
            tracing::warn!("{warning}");
        }
        for defect in &plan.config.defects {
            tracing::error!("{defect}");
        }
        if let Some(tls) = &self.node.tls {
            // The configuration has just checked the files. If they have changed since, the next periodic check reports it.
            let _ = tls.reload();
        }
        Ok((self.prepare(plan), apply_app_table))
    }

    /// Reads the mounted files that have changed, and reports invalid ones. Returns `None` if there is nothing to apply.
    fn read_files(&self, files: &mut FileWatch) -> Option<Prepared> {
        let settled = files.settled(Instant::now());
        if settled.is_empty() {
            return None;
        }
        let old = self.node.settings.load();
        let new = config::reread(&old.config, &settled);
        if settled.iter().any(|file| files.has_changed(file)) {
            return None;
        }
        for file in &settled {
            let refusal = new.refused.get(file);
            let is_news = files.record(file, refusal.cloned(), Instant::now());
            if let Some(cause) = refusal.filter(|_| is_news) {
                count_reload(false);
                tracing::error!("cannot reload {}; {cause}", file.path.display());
            }
        }
        if new.has_new_key_list {
            let is_key = |file: &MountedFile| matches!(file.role, FileRole::ApiKey(_));
            files.replace(MountedFile::all(self.sources.clone(), &old.config, EXTENSIONS), is_key, Instant::now());
        }
        let plan = plan(&old.config, new.config);
        if plan.applied.is_empty() && plan.waiting.is_empty() && plan.config.instruments == old.config.instruments {
            return None;
        }
        for warning in &new.warnings {
            tracing::warn!("{warning}");
        }
        Some(self.prepare(plan))
    }

    fn prepare(&self, Plan { config, mut applied, waiting }: Plan) -> Prepared {
        let old = self.node.settings.load();
        if config.venues != old.config.venues && !applied.iter().any(|change| change.starts_with("feed")) {
            applied.push("feed: changed profile or secret".to_owned());
        }
        if config.instruments != old.config.instruments {
            applied.push("market.instruments: changed file".to_owned());
        }
        let upstream_rules = old.upstream_rules.clone();
        let is_same = config.auth == old.config.auth
            && config.permissions_script == old.permissions_script
            && config.sessions.counts_logins == old.config.sessions.counts_logins
            && config.licence_claims == old.config.licence_claims
            && config.reader_keys == old.config.reader_keys
            && settings::counts_users(&config) == settings::counts_users(&old.config)
            && config.rsa_algorithms == old.config.rsa_algorithms;
        let auth = match is_same && config.edge_keys == old.config.edge_keys && upstream_rules.is_none() {
            true => Arc::clone(&old.auth),
            false => Arc::new(settings::new_auth(
                &config,
                upstream_rules.as_deref(),
                self.node.development_key.as_ref(),
                Some(&old.auth),
            )),
        };
        let level_changed = config.log.level != old.config.log.level;
        let snapshot = Arc::new(ActiveSettings::new(config, upstream_rules, auth, old.fixed.clone()));
        let router = self.node.router(&snapshot);
        Prepared { snapshot, router, level_changed, changes: Changes { applied, waiting } }
    }
}

/// Refuses a configuration that came from a pipe. The pipe is empty by now, so a reload would reset all its settings, permissions included.
fn check_rereadable(sources: &Sources) -> Result<(), ConfigErrors> {
    let is_pipe = |path: &&PathBuf| path.metadata().is_ok_and(|metadata| metadata.file_type().is_fifo());
    let Some(path) = sources.file.as_ref().filter(is_pipe) else { return Ok(()) };
    let message = format!("{} is a pipe, so it cannot be read again; restart the node instead", path.display());
    Err(ConfigErrors(vec![Problem { key: String::new(), origin: Origin::Default, message }]))
}

fn count_reload(is_ok: bool) {
    counter!(metrics::RELOADS, "outcome" => if is_ok { "ok" } else { "refused" }).increment(1);
}

fn report(Changes { applied, waiting }: Changes) {
    match applied[..] {
        [] => tracing::info!("configuration reloaded; no setting that can change without a restart has changed"),
        _ => tracing::info!(
            changed = applied.join("; "),
            "configuration reloaded; the changes apply to new sockets, joins and requests"
        ),
    }
    if !waiting.is_empty() {
        tracing::warn!(unchanged = waiting.join("; "), "these changes need a restart; the old values stay in force");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(sets: &[&str]) -> Config {
        Config::load(
            Sources { sets: sets.iter().map(|set| (*set).to_owned()).collect(), ..Sources::default() },
            EXTENSIONS,
        )
        .unwrap()
    }

    #[test]
    fn changes_apply_at_once_or_wait_for_a_restart() {
        let old = config(&["listen.http=127.0.0.1:1", "log.level=info", "limits.body_bytes=1MiB"]);
        let new = config(&[
            "listen.http=127.0.0.1:2",
            "log.level=debug",
            "limits.body_bytes=2MiB",
            "limits.outbox_bytes=2MiB",
        ]);
        let plan = plan(&old, new);
        assert_eq!(plan.applied, ["limits.body_bytes: \"1MiB\" -> \"2MiB\"", "log.level: \"info\" -> \"debug\""]);
        assert_eq!(
            plan.waiting,
            [
                "listen.http: \"127.0.0.1:1\" -> \"127.0.0.1:2\"",
                "limits.outbox_bytes: \"1MiB\" -> \"2MiB\"",
                // Its default follows the outbox.
                "limits.room_history_bytes: \"512KiB\" -> \"1MiB\""
            ]
        );
        assert_eq!(plan.config.listen, old.listen);
        assert_eq!(plan.config.limits.outbox_bytes, old.limits.outbox_bytes);
        assert_eq!((plan.config.limits.body_bytes, plan.config.log.level.as_str()), (2 << 20, "debug"));
    }

    #[test]
    fn waiting_change_is_reported_until_it_is_reverted() {
        let first = config(&["market.ring=100"]);
        let second = plan(&first, config(&["market.ring=200"]));
        let again = plan(&second.config, config(&["market.ring=200"]));
        assert_eq!((again.waiting.len(), again.applied.len()), (1, 0), "{again:?}");
        let back = plan(&again.config, config(&["market.ring=100"]));
        assert!(back.waiting.is_empty() && back.applied.is_empty(), "{back:?}");
    }

    #[test]
    fn new_sink_applies_while_its_tick_log_waits_for_a_restart() {
        let sets = ["tick_log.path=ticks", "sink=[{kind='http', what='quotes', url='http://127.0.0.1:1'}]"];
        let sources = Sources { sets: sets.map(str::to_owned).into(), ..Sources::default() };
        let running = config(&[]);
        let host = config::Host { extensions: EXTENSIONS, running: Some(&running), has_connect_hook: false };

        let new = Config::load_with_app(sources, &host).0.unwrap();
        let settings = new.extension::<tickwire_pipelines::settings::PipelineSettings>();
        assert_eq!((&settings.tick_log, settings.sinks.len()), (&None, 1));
    }

    #[test]
    fn thirty_thousand_unchanged_keys_are_no_change() {
        let key = |i| format!("{{name = 'publisher-{i}', secret = '{i:064}', scopes = ['publish']}}");
        let keys: Vec<_> = (0..30_000).map(key).collect();
        let config = config(&[&format!("auth.key=[{}]", keys.join(","))]);

        assert_eq!(config.auth.keys.len(), 30_000);
        assert_eq!(plan(&config, config.clone()).applied, [""; 0]);
    }

    #[test]
    fn changed_secret_is_reported_without_its_value() {
        let secret = |letter: &str| config(&[&format!("auth.jwt.hs256_secret={}", letter.repeat(32))]);
        let plan = plan(&secret("a"), secret("b"));
        assert_eq!(plan.applied, ["auth: changed secret"]);
    }

    #[test]
    fn changed_calendar_file_waits_for_a_restart() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let with_hours = |hours: &str| {
            let text = format!(r#"{{"entries": {{"*": {{"timeZone": "UTC", "weekdays": "{hours}"}}}}}}"#);
            std::fs::write(file.path(), text).unwrap();
            config(&[&format!("bars.calendar={}", file.path().display())])
        };
        let old = with_hours("09:00-17:00");
        let changed = plan(&old, with_hours("08:00-17:00"));
        assert_eq!(changed.waiting, ["bars.calendar: changed file"]);
        assert_eq!(changed.config.bars, old.bars);
        assert!(plan(&old, with_hours("09:00-17:00")).waiting.is_empty());
    }

    /// A secret from a file is listed under the key of the file. The key of the secret itself stays unset.
    #[test]
    fn added_or_removed_secret_file_is_one_change() {
        let file = std::env::temp_dir().join(format!("tickwire-reload-{}", std::process::id()));
        std::fs::write(&file, "a".repeat(32)).unwrap();
        let closed = "auth.anonymous.read=false";
        let with = config(&[closed, &format!("auth.jwt.hs256_secret_file={}", file.display())]);
        std::fs::remove_file(&file).unwrap();
        let without = || config(&[closed]);
        assert_eq!(plan(&with, without()).applied, ["auth.jwt.hs256_secret_file: \"***\" -> unset"]);
        assert_eq!(plan(&without(), with).applied, ["auth.jwt.hs256_secret_file: unset -> \"***\""]);
    }
}
