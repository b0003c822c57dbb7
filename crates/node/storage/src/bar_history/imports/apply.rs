//! Applies an import at the owner of its symbol, and saves its rows.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use ::metrics::counter;
use tickwire_bars::{BarImport, BarsQuery, ImportCounts, ImportLevel};
use tickwire_history::charts::{Imported, SeriesName};
use tickwire_market::Moment;
use tickwire_pubsub::{NodeId, requests::NodeAnswer};
use tickwire_runtime::metrics;
use tickwire_store::Entry;

use super::{
    ImportError,
    keys::{bars_row, name_row},
    reading::MissingRows,
    turns::EXISTING_MAX,
    wire::{ImportRequest, ReplacePeriods},
    with_bars,
};
use crate::bar_history::BarArchive;

/// How long the owner may take, with the imports before this one.
const OWNER_DEADLINE: Duration = Duration::from_mins(1);

/// How long another node may take to save the rows, or to note the series.
const PEER_DEADLINE: Duration = Duration::from_secs(10);

/// How long the same nodes are not asked again whether they take imports. A whole market would ask them twice for each symbol.
const CONFIRMED_TIME: Duration = Duration::from_secs(1);

impl BarArchive {
    /// Whether the cluster can take bars of a series at the moment.
    pub async fn check_import(&self, name: &SeriesName) -> Result<(), ImportError> {
        if !with_bars!(self.quotes, name.price(), |bars| bars.is_built_for(&name.symbol)) {
            let price = name.price().name();
            return Err(ImportError::Refused(format!("bars.price gives {} no bars of {price}", name.symbol)));
        }
        let view = self.peers.view();
        needs_all(&self.persistence.absent_nodes(&view).into_keys().collect())?;
        let confirmed = self.imports.confirmed.lock().clone();
        if !confirmed.is_some_and(|(asked, time)| Arc::ptr_eq(&asked, &view) && time.elapsed() < CONFIRMED_TIME) {
            self.tell_all(Vec::new()).await?;
            *self.imports.confirmed.lock() = Some((view, Instant::now()));
        }
        Ok(())
    }

    /// Imports bars. It returns when they are saved, and all nodes show them.
    pub async fn import(self: &Arc<Self>, name: SeriesName, import: BarImport) -> Result<ImportCounts, ImportError> {
        let Some(owner) = self.quotes.market.owner_elsewhere(&name.symbol) else {
            return Arc::clone(self).apply_here(name, import).await;
        };

        let keeps_periods = !import.kept.is_empty();
        let request = ImportRequest::Apply(name, import);
        let answer = match keeps_periods {
            true => self.peers.ask(&owner, &ReplacePeriods(request), OWNER_DEADLINE).await,
            false => self.peers.ask(&owner, &request, OWNER_DEADLINE).await,
        };
        Ok(answer.map_err(|error| ImportError::of_call(&owner, error))??.counts)
    }

    /// The import goes on if its client leaves, so that no saved rows stay unknown to the nodes.
    pub(super) async fn apply_here(
        self: Arc<Self>,
        name: SeriesName,
        import: BarImport,
    ) -> Result<ImportCounts, ImportError> {
        let (answer, answered) = tokio::sync::oneshot::channel();
        let imports = Arc::clone(&self.imports);
        imports.tasks.spawn("import", async move { drop(answer.send(self.apply(&name, import).await)) });
        answered.await.map_err(|_| unavailable("the import was interrupted"))?
    }

    async fn apply(&self, name: &SeriesName, import: BarImport) -> Result<ImportCounts, ImportError> {
        let _turn =
            self.imports.turns.wait(&name.symbol, &import).await.ok_or_else(|| unavailable("too many imports wait"))?;
        self.check_owner(name)?;
        self.imports.list_new_peers().await;
        let mut levels = self.read_levels(name, &import).await?;
        let settings = self.quotes.settings.get().expect("a node has its settings before it serves requests");
        let hours = settings.load().config.bars.hours(&name.symbol);
        let mut imported = self.quotes.charts.imported.get(name).unwrap_or_default();
        let series = name.clone();
        let recipients = self.persistence.peers_with_directories();
        let has_recipients = !recipients.is_empty();
        let apply = move || {
            let counts = import.apply(&mut levels, hours.as_deref());
            let rows = rows_to_save(&series, &import, levels, &mut imported, has_recipients);
            (counts, imported, rows)
        };
        // A panic was logged by its hook.
        let applied = tokio::task::spawn_blocking(apply).await.map_err(|_| unavailable("the import has failed"));
        let (counts, imported, rows) = applied?;
        self.check_owner(name)?;
        let mut copied = Ok(());
        if !rows.is_empty() {
            self.imports.turns.save(&self.persistence, rows.clone()).await?;
            counter!(metrics::BARS_IMPORTED).increment(counts.added + counts.replaced);
            copied = self.save_copy(name, rows, recipients).await;
        }
        // A repeat tells the nodes that the first attempt has not reached.
        if imported.version > 0 {
            let told = self.tell_all(vec![name_row(name, &imported)]).await;
            let (recent, version) = self.read_recent(name, &imported).await;
            let mut loaded = self.quotes.charts.imported.loaded.lock();
            self.imports.set_recent(name, recent);
            loaded.insert(name.clone(), version);
            // This comes last, because subscribers learn of the import from it, and then read the bars at any node.
            self.imports.note_series(name.clone(), imported);
            told?;
        }
        copied.map(|()| counts)
    }

    /// Two nodes must not change a row at the same time, and existing bars must be known.
    fn check_owner(&self, name: &SeriesName) -> Result<(), ImportError> {
        if self.quotes.market.owner_elsewhere(&name.symbol).is_some() {
            return Err(unavailable("the symbol is moving to another node"));
        }
        if self.persistence.is_loaded() { Ok(()) } else { Err(unavailable("the saved bars are not loaded yet")) }
    }

    async fn read_levels(&self, name: &SeriesName, import: &BarImport) -> Result<Vec<ImportLevel>, ImportError> {
        let mut levels = Vec::new();
        // The longest come first. A trade in between then changes a longer bar after it was read, and it is built again.
        for (interval, time) in import.levels().into_iter().rev() {
            let query = BarsQuery { interval, from: Some(time.start), to: Some(time.end), limit: EXISTING_MAX };
            let live = self.live_history(&name.symbol, query, Some(name.price())).await;
            let live = live.map_err(|_| unavailable("the symbol is moving to another node"))?;
            let mut missing = MissingRows { silent: live.missing, ..MissingRows::default() };
            let (imported, from) = self.imported(name, interval, time.clone(), EXISTING_MAX, &mut missing).await;
            needs_all(&missing.silent)?;
            needs_readable(&missing.unreadable)?;
            if live.bars.len() >= EXISTING_MAX || from > time.start {
                let reason =
                    format!("this time has over {EXISTING_MAX} bars of {interval}; import it in shorter parts");
                return Err(ImportError::Refused(reason));
            }
            levels.insert(0, ImportLevel { live: live.bars.iter_any().collect(), imported });
        }
        Ok(levels)
    }

    /// Saves rows in a second folder, so that they do not leave with this node.
    async fn save_copy(&self, name: &SeriesName, rows: Vec<Entry>, mut peers: Vec<NodeId>) -> Result<(), ImportError> {
        // Each node chooses the next one by name, which spreads the copies.
        peers.sort_by_key(|peer| (peer.name < self.peers.local().name, peer.name.clone()));
        let request = ImportRequest::Save { rows, keep: true };
        let mut copied = Ok(());
        for peer in peers {
            let error = match self.peers.ask(&peer, &request, PEER_DEADLINE).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(error)) => error,
                Err(error) => ImportError::of_call(&peer, error),
            };
            tracing::warn!(%peer, symbol = %name.symbol, %error, "node keeps no copy of imported bars");
            copied = Err(unavailable(&format!("the bars are saved, but {} keeps no second copy: {error}", peer.name)));
        }
        copied.inspect_err(|_| counter!(metrics::IMPORTS_WITHOUT_COPY).increment(1))
    }

    /// Sends all nodes the rows that name series.
    async fn tell_all(&self, rows: Vec<Entry>) -> Result<(), ImportError> {
        let answers = self.peers.ask_others(&ImportRequest::Save { rows, keep: false }, PEER_DEADLINE).await;
        for NodeAnswer { node, answer, .. } in answers {
            answer.map_err(|error| ImportError::of_call(&node, error))??;
        }
        Ok(())
    }
}

/// The rows of an applied import, whose changes it notes in `imported`. `with_unchanged` lets a repeated import save a copy that has failed before.
fn rows_to_save(
    name: &SeriesName,
    import: &BarImport,
    levels: Vec<ImportLevel>,
    imported: &mut Imported,
    with_unchanged: bool,
) -> Vec<Entry> {
    let version = ImportLevel::next_version(&levels, Moment::now().unix_us.unsigned_abs().max(imported.version + 1));
    let mut rows = Vec::new();
    let mut unchanged = Vec::new();
    for ((interval, _), mut level) in import.levels().into_iter().zip(levels) {
        let end = &mut imported.ends[interval.index()];
        *end = level.imported.end().unwrap_or(i64::MIN).max(*end);
        if with_unchanged {
            unchanged.extend(level.imported.unchanged().map(|row| bars_row(name, interval, row)));
        }
        rows.extend(level.imported.take_unsaved(version).into_iter().map(|row| bars_row(name, interval, row)));
    }
    if !rows.is_empty() {
        imported.change(version, import.time());
    }
    rows.append(&mut unchanged);
    if !rows.is_empty() {
        rows.push(name_row(name, imported));
    }
    rows
}

fn unavailable(reason: &str) -> ImportError {
    ImportError::Unavailable(reason.to_owned())
}

/// An import saves whole rows, so it would overwrite the bars in an unreadable one.
fn needs_readable(unreadable: &BTreeSet<String>) -> Result<(), ImportError> {
    let Some(node) = unreadable.first() else { return Ok(()) };
    Err(ImportError::Refused(format!(
        "imported bars of this time are unreadable at {node}; restore them with `tickwire store import`, or remove the symbol"
    )))
}

/// An import could hide bars that it has not seen.
fn needs_all(missing: &BTreeSet<String>) -> Result<(), ImportError> {
    let Some(node) = missing.first() else { return Ok(()) };
    let reason =
        format!("the bars of {node} cannot be read; if it is gone for good, run `tickwire cluster forget {node}`");
    Err(ImportError::Unavailable(reason))
}
