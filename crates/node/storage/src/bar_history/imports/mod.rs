//! Imported bars in the stores of a cluster.
//!
//! The owner of a symbol applies its imports one at a time, and saves whole rows with a new version. Readers take the newest copy of each row from all
//! stores. Every node lists the series that have such rows, so other symbols pay nothing.

mod apply;
mod owned;
mod reading;
pub mod saved;
mod turns;
pub mod wire;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tickwire_history::charts::{Imported, SeriesName};
use tickwire_pubsub::{NodeId, View, requests::Handlers};
use tickwire_runtime::lifecycle::Tasks;
use tickwire_store::Entry;
use tickwire_topics::quotes::Quotes;

use self::{
    turns::Turns,
    wire::{ImportAnswer, ImportRequest, ReplacePeriods},
};
use super::BarArchive;
use crate::persistence::imported::{ImportError, wire as keys};

/// The most series in an answer.
const LISTED_MAX: usize = 5_000;

/// How long a node may take to list its series. Readers of bars wait for this after a new link.
const LIST_DEADLINE: Duration = Duration::from_secs(1);

/// What a node keeps for imports.
#[derive(Debug)]
pub struct Imports {
    quotes: Arc<Quotes>,
    tasks: Tasks,
    /// The linked peers whose series this node has not listed yet.
    unlisted: Mutex<BTreeSet<NodeId>>,
    /// Rows that have followed live bars. There is at most one for each row in memory.
    unsaved: Mutex<BTreeMap<bytes::Bytes, Entry>>,
    /// The nodes that have all said that they take imports, and when.
    confirmed: Mutex<Option<(Arc<View>, Instant)>>,
    pub turns: Turns,
}

impl Imports {
    pub fn new(quotes: Arc<Quotes>, tasks: Tasks) -> Self {
        Self {
            quotes,
            tasks,
            unlisted: Mutex::default(),
            unsaved: Mutex::default(),
            confirmed: Mutex::default(),
            turns: Turns::new(),
        }
    }

    /// Notes the series that rows name. Returns how many rows name none, or are damaged.
    fn note(&self, rows: &[Entry]) -> usize {
        let mut unreadable = 0;
        for row in rows {
            let named = keys::read_name_row(row);
            unreadable += usize::from(named.is_none());
            if let Some((name, imported)) = named.or_else(|| keys::recover_name_row(row)) {
                self.note_series(name, imported);
            }
        }
        unreadable
    }

    fn note_series(&self, name: SeriesName, imported: Imported) {
        self.quotes.market.set_kept(&name.symbol, true);
        self.quotes.charts.imported.note(name, imported);
    }

    /// Lists the series of new peers. A peer that does not answer is asked again with the next call.
    async fn list_new_peers(&self) {
        let peers = self.unlisted.lock().clone();
        join_all(peers.iter().map(|peer| self.list_peer(peer))).await;
    }

    async fn list_peer(&self, peer: &NodeId) {
        let mut after = None;
        loop {
            let rows = match self.quotes.peers.ask(peer, &ImportRequest::List { after }, LIST_DEADLINE).await {
                Ok(Ok(answer)) => answer.rows,
                Ok(Err(_)) | Err(_) => return,
            };
            self.note(&rows);
            after = rows.get(LISTED_MAX - 1).and_then(keys::read_name_row).map(|(name, _)| name);
            if after.is_none() {
                break;
            }
        }
        if self.unlisted.lock().remove(peer) {
            // Its folder can have newer rows.
            self.quotes.charts.imported.loaded.lock().values_mut().for_each(|version| *version = 0);
        }
    }
}

impl BarArchive {
    /// Answers the requests of other nodes.
    pub(super) fn register_imports(self: &Arc<Self>, handlers: &mut Handlers) {
        let reader = Arc::clone(self);
        handlers.serve(move |_, request: ImportRequest| Arc::clone(&reader).answer(request));
        let reader = Arc::clone(self);
        handlers.serve(move |_, ReplacePeriods(request)| Arc::clone(&reader).answer(request));
        if self.persistence.is_configured() {
            let imports = Arc::clone(&self.imports);
            handlers.on_linked(move |peer| imports.unlisted.lock().extend([peer.clone()]));
            let imports = Arc::clone(&self.imports);
            handlers.on_unlinked(move |peer| imports.unlisted.lock().retain(|other| other != peer));
        }
    }

    async fn answer(self: Arc<Self>, request: ImportRequest) -> Result<ImportAnswer, ImportError> {
        let mut answer = ImportAnswer::default();
        match request {
            ImportRequest::List { .. } if self.persistence.has_data_directory() && !self.persistence.is_loaded() => {
                return Err(ImportError::Unavailable("the store is not loaded yet".to_owned()));
            }
            ImportRequest::List { after } => {
                let listed = self.quotes.charts.imported.list(after.as_ref(), LISTED_MAX);
                answer.rows = listed.iter().map(|(name, imported)| keys::name_row(name, imported)).collect();
            }
            ImportRequest::Read(query) => answer.rows = self.own_imported_rows(&query).await?,
            ImportRequest::Save { .. } if !self.persistence.is_configured() => {
                return Err(ImportError::Refused(format!("{} has no store", self.peers.local().name)));
            }
            ImportRequest::Save { rows, keep } => {
                if keep {
                    self.imports.turns.save(&self.persistence, rows.clone()).await?;
                }
                self.imports.note(&rows);
            }
            ImportRequest::Apply(name, import) => answer.counts = self.apply_here(name, import).await?,
        }
        Ok(answer)
    }
}

/// Evaluates an expression with the bars of a series in memory, whose types differ.
macro_rules! with_bars {
    ($quotes:expr, $price:expr, |$bars:ident| $call:expr) => {
        match $price {
            tickwire_bars::BarPrice::Mid => {
                let $bars = &$quotes.bars;
                $call
            }
            tickwire_bars::BarPrice::Trade => {
                let $bars = &$quotes.trade_bars;
                $call
            }
        }
    };
}
use with_bars;
