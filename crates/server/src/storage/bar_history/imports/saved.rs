//! Loads the names of imported series, saves the rows that follow live bars, and removes those of removed symbols.

use std::sync::Arc;

use futures_util::{FutureExt as _, TryStreamExt as _, future::BoxFuture};
use tickwire_market::{Symbol, bars::key_prefixes};
use tickwire_store::{Change, Entry, Store, StoreError, StoreStamp};

use super::{
    Imports,
    keys::{NAMES, PREFIX},
};
use crate::runtime::saved_rows::SavedRows;

impl SavedRows for Arc<Imports> {
    fn prefix(&self) -> &'static [u8] {
        PREFIX
    }

    fn load<'a>(&'a self, store: &'a Arc<dyn Store>) -> BoxFuture<'a, Result<usize, StoreError>> {
        async { Ok(self.restore(store.scan(NAMES).try_concat().await?)) }.boxed()
    }

    fn restore(&self, saved: Vec<Entry>) -> usize {
        self.note(&saved)
    }

    fn is_saved_when_full(&self) -> bool {
        true
    }

    fn rows_of(&self, symbol: &Symbol) -> Vec<Vec<u8>> {
        key_prefixes(symbol).map(|rest| [PREFIX, rest.as_bytes()].concat()).into()
    }

    /// A new node hears of earlier removals, so a later import must stay.
    fn last_removed(&self, removal: u64) -> StoreStamp {
        StoreStamp { clock: removal, ..StoreStamp::MAX }
    }

    fn forget(&self, symbol: &Symbol, removal: u64) {
        for name in self.quotes.imported.remove(symbol, removal) {
            self.unload(&name);
            self.quotes.market.set_kept(symbol, self.quotes.imported.has(symbol));
            let prefixes = self.rows_of(symbol);
            self.unsaved.lock().retain(|key, _| !prefixes.iter().any(|prefix| key.starts_with(prefix)));
        }
    }

    fn flush(&self) -> BoxFuture<'_, ()> {
        async { self.loaded_names().iter().for_each(|name| self.collect(name)) }.boxed()
    }

    fn take_unsaved(&self, is_last: bool) -> Vec<Change> {
        if is_last {
            self.loaded_names().iter().for_each(|name| self.collect(name));
        }
        let unsaved = std::mem::take(&mut *self.unsaved.lock());
        unsaved.into_values().map(|Entry { key, stamp, value }| Change::Put { key, stamp, value }).collect()
    }
}
