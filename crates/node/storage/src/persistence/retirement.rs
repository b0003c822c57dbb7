//! Moves the bars from the data directory of a node that retires to those of other nodes.
//!
//! All other rows mirror the memory of the node, which the drain hands over.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::TryStreamExt as _;
use tickwire_bars::BarPrice;
use tickwire_cluster::{FolderRecords, FolderRegister};
use tickwire_history::{
    add_rows, as_archived,
    keys::{prefix, series_of},
};
use tickwire_pubsub::{MemberState, NodeId, Topic};
use tickwire_runtime::telemetry;
use tickwire_store::{Entry, StoreError};

use super::{
    Persistence, imported, rooms,
    wire::{DirectoryAnswer, ShareDirectories},
};

/// The receiver commits the rows of a request together, which delays the saving of its last values.
pub(super) const ROWS_PER_REQUEST: usize = 512;

/// How many data directories hold each imported bar.
const IMPORT_COPIES: usize = 2;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

const RETRY_PAUSE: Duration = Duration::from_secs(1);

impl Persistence {
    /// The nodes that can take the history of this one.
    pub fn peers_with_directories(&self) -> Vec<NodeId> {
        let view = self.peers.view();
        let state = self.state.lock();
        let ready = view.members().iter().filter(|member| member.linked && member.state == MemberState::Ready);
        ready.map(|member| member.node.clone()).filter(|node| state.directories.is_kept_by(node)).collect()
    }

    /// The rooms with messages in the data directory.
    pub async fn saved_rooms(&self) -> Result<BTreeSet<Topic>, StoreError> {
        let store = self.loaded_store()?;
        let mut pages = store.scan(rooms::PREFIX);
        let mut topics = BTreeSet::new();
        while let Some(page) = pages.try_next().await? {
            topics.extend(page.iter().filter_map(|row| Topic::new(rooms::decode(row)?.0).ok()));
        }
        Ok(topics)
    }

    /// Resolves when other data directories have all that this one has, and the peers know it. The node must have
    /// handed over its memory.
    pub async fn retire_data_directory(self: &Arc<Self>) {
        // Rows that arrive later would stay here.
        *self.is_retiring.lock().await = true;
        self.all_rows_saved().await;
        while let Err(error) = self.hand_over_directory().await {
            tracing::warn!(%error, "the data directory cannot be handed over; trying again");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        while self.peers_with_directories().is_empty() || !self.tell_peers().await {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Waits for two saves in a row that leave no rows waiting. While many wait, a save takes no new ones.
    async fn all_rows_saved(&self) {
        for _ in 0..2 {
            self.saved().await;
            while self.state.lock().rows.iter().any(|pending| pending.len() > 0) {
                self.saved().await;
            }
        }
    }

    async fn hand_over_directory(self: &Arc<Self>) -> Result<(), StoreError> {
        let store = self.loaded_store()?;
        let mut rows = 0;
        for prefix in [prefix(BarPrice::Mid), prefix(BarPrice::Trade), imported::wire::PREFIX] {
            let mut pages = store.scan(prefix);
            while let Some(page) = pages.try_next().await? {
                rows += page.len();
                // The owner of a symbol keeps replacing the row with its newest bars.
                let page: Vec<_> = page.into_iter().flat_map(as_archived).collect();
                for part in page.chunks(ROWS_PER_REQUEST) {
                    match prefix {
                        imported::wire::PREFIX => self.send_copies(part).await?,
                        _ => self.send_rows(part.to_vec()).await?,
                    }
                }
            }
        }
        while self.saved_everywhere(ANSWER_TIMEOUT).await.iter().any(|node| node.answer.is_err()) {
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        tracing::info!(rows, "other nodes have saved the history of this data directory");
        self.change_register(FolderRegister::retire).await
    }

    /// Sends rows until other data directories have them. The first choice is the owner of their symbol.
    async fn send_rows(&self, mut rows: Vec<Entry>) -> Result<(), StoreError> {
        let mut recipients = self.peers_with_directories();
        while !rows.is_empty() {
            if recipients.is_empty() {
                tracing::warn!("no node takes the history of this data directory; trying again");
                tokio::time::sleep(RETRY_PAUSE).await;
                recipients = self.peers_with_directories();
                continue;
            }
            let mut by_recipient = BTreeMap::<NodeId, Vec<Entry>>::new();
            for row in std::mem::take(&mut rows) {
                let owner = series_of(&row.key).and_then(|(_, symbol)| self.market.owner_elsewhere(&symbol));
                let recipient =
                    owner.filter(|owner| recipients.contains(owner)).unwrap_or_else(|| recipients[0].clone());
                by_recipient.entry(recipient).or_default().push(row);
            }
            for (recipient, part) in by_recipient {
                if !self.offer(&recipient, &part).await? {
                    recipients.retain(|other| *other != recipient);
                    rows.extend(part);
                }
            }
        }
        Ok(())
    }

    /// Sends imported rows to two nodes, unless only one is left. A single receiver could be the one that already has the other copy.
    async fn send_copies(&self, rows: &[Entry]) -> Result<(), StoreError> {
        let mut holders = BTreeSet::new();
        loop {
            let mut recipients = self.peers_with_directories();
            fastrand::shuffle(&mut recipients);
            holders.retain(|holder| recipients.contains(holder));
            let needed = recipients.len().clamp(1, IMPORT_COPIES);
            for recipient in recipients {
                if holders.len() < needed && !holders.contains(&recipient) && self.offer(&recipient, rows).await? {
                    holders.insert(recipient);
                }
            }
            if holders.len() >= needed {
                return Ok(());
            }
            tracing::warn!(needed, "too few nodes take a copy of the imported bars; trying again");
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns whether the node has saved the rows.
    pub(super) async fn offer(&self, recipient: &NodeId, rows: &[Entry]) -> Result<bool, StoreError> {
        let request = ShareDirectories { records: FolderRecords::new(), rows: rows.to_vec() };
        let Ok(DirectoryAnswer::Saved(records)) = self.peers.ask(recipient, &request, ANSWER_TIMEOUT).await else {
            return Ok(false);
        };
        self.change_register(|register, _| register.merge(&records)).await?;
        Ok(true)
    }

    /// Saves rows of a node that retires. Returns whether the data directory has all of them.
    pub(super) async fn adopt(&self, rows: Vec<Entry>) -> bool {
        let adopted = self.save_adopted(rows).await;
        let refused =
            |reason: &String| telemetry::refused("history_refused", "bars of a node that retires are refused", reason);
        adopted.inspect_err(refused).is_ok()
    }

    async fn save_adopted(&self, rows: Vec<Entry>) -> Result<(), String> {
        let is_retiring = self.is_retiring.lock().await;
        if *is_retiring {
            return Err("this node retires too".to_owned());
        }
        if self.state.lock().is_full {
            return Err("the store is full; raise store.bytes, or enlarge the disk".to_owned());
        }
        let store = self.loaded_store().map_err(|error| error.to_string())?;
        let turn = self.union_turn.lock().await;
        add_rows(&*store, rows).await.map_err(|error| error.to_string())?;
        drop(turn);
        self.change_register(FolderRegister::adopt).await.map_err(|error| error.to_string())
    }
}
