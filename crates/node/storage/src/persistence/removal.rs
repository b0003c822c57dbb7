//! Removes symbols from the store.

use std::{
    future::ready,
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tickwire_market::{LatestError, Symbol};
use tickwire_pubsub::{Member, MemberState};
use tickwire_store::{Change, Entry, Store, StoreError, Warning};

use super::{Persistence, QUOTES, State};

/// How many removed symbols lose their rows with each save, so that a mass removal does not delay the last values.
const SYMBOLS_PER_SAVE: usize = 50;

/// How many symbols the market is asked for at the same time.
const QUESTIONS_MAX: usize = 64;

impl Persistence {
    /// Notes that a symbol was removed. [`remove_rows`](Self::remove_rows) deletes its rows when the store works.
    pub(super) fn note_removed(&self, state: &mut State, symbol: &Symbol, removal: u64) {
        for (rows, pending) in self.rows().iter().zip(&mut state.rows) {
            rows.rows_of(symbol).iter().for_each(|prefix| pending.forget(prefix));
        }
        state.removed.push_back((symbol.clone(), removal));
    }

    /// Deletes the rows of removed symbols, some of them with each call.
    pub(super) async fn remove_rows(&self, store: &dyn Store) -> Result<(), StoreError> {
        for _ in 0..SYMBOLS_PER_SAVE {
            // If the store fails, the symbol is still there for the next attempt.
            let Some((symbol, removal)) = self.state.lock().removed.front().cloned() else { break };
            for (index, rows) in self.rows().iter().enumerate() {
                for prefix in rows.rows_of(&symbol) {
                    let found = store.scan(&prefix).try_concat().await?;
                    let (mut state, now) = (self.state.lock(), Instant::now());
                    let deletes =
                        found.into_iter().map(|row| Change::Delete { key: row.key, stamp: rows.last_removed(removal) });
                    deletes.for_each(|change| state.rows[index].add(change, now));
                }
            }
            self.state.lock().removed.pop_front();
        }
        Ok(())
    }

    /// Removes the values that had no quote for `store.keep`. The market has removed those that it knows.
    /// The others belong to symbols that this node owned earlier. A database or a node that does not answer can have
    /// newer
    /// quotes, so nothing is removed until all of them do.
    pub(super) async fn remove_expired(&self, store: &dyn Store) -> Result<(), StoreError> {
        let mut expired = Vec::new();
        let mut entries = store.scan(QUOTES);
        while let Some(chunk) = entries.try_next().await? {
            let is_expired = |entry: &Entry| self.market.has_saved_expired(entry.value.clone());
            expired.extend(chunk.into_iter().filter(is_expired).map(|Entry { key, stamp, .. }| (key, stamp)));
        }
        if expired.is_empty() || !self.sees_everything(store).await? {
            return Ok(());
        }
        let unused = stream::iter(expired).map(async |(key, stamp)| {
            let symbol = Symbol::new(&String::from_utf8_lossy(&key[QUOTES.len()..])).ok();
            let is_unused = match &symbol {
                Some(symbol) => !self.market.is_kept(symbol) && self.is_unused(symbol).await,
                None => true,
            };
            is_unused.then_some(Change::Delete { key, stamp })
        });
        let unused: Vec<_> = unused.buffer_unordered(QUESTIONS_MAX).filter_map(ready).collect().await;
        let (mut state, now) = (self.state.lock(), Instant::now());
        for change in unused {
            self.cache.iter().for_each(|cache| cache.add(&change));
            state.quotes.add(change, now);
        }
        Ok(())
    }

    /// Whether all databases work, and all nodes that were there lately.
    async fn sees_everything(&self, store: &dyn Store) -> Result<bool, StoreError> {
        let is_absent = |warning: &Warning| matches!(warning, Warning::AbsentDatabase(_));
        if store.status().await?.warnings.iter().any(is_absent) {
            return Ok(false);
        }
        let view = self.peers.view();
        let works = |member: &Member| member.state == MemberState::Ready && member.linked;
        Ok(view.members().iter().all(works) && self.absent_nodes(&view).is_empty())
    }

    /// Whether no node has a newer quote of a symbol than the store.
    async fn is_unused(&self, symbol: &Symbol) -> bool {
        match self.market.latest(symbol).wait().await {
            Ok(latest) => latest.age >= self.settings.keep,
            Err(LatestError::UnknownSymbol) => true,
            Err(LatestError::OwnerUnreachable) => false,
        }
    }

    /// How often expired symbols are looked for.
    pub(crate) fn expiry_interval(&self) -> Duration {
        (self.settings.keep / 10).min(Duration::from_secs(3600))
    }

    /// Resolves when everything that the market has changed until now is in the store.
    pub async fn saved(&self) {
        if !self.is_configured() {
            return;
        }
        let mut saves = self.saves.subscribe();
        // The save that is under way may have begun before the change.
        let after = *saves.borrow_and_update() + 2;
        let is_saved = |saves: &u64| *saves >= after && self.state.lock().removed.is_empty();
        // The sender lives as long as `self`.
        let _ = saves.wait_for(is_saved).await;
    }
}
