//! Loads the names of imported series, saves the rows that follow live bars, and removes those of removed symbols.

use std::sync::Arc;

use futures_util::{FutureExt as _, TryStreamExt as _, future::BoxFuture};
use tickwire_bars::key_prefixes;
use tickwire_market::Symbol;
use tickwire_runtime::saved_rows::SavedRows;
use tickwire_store::{Change, Entry, Store, StoreError, StoreStamp};

use super::{
    Imports,
    keys::{NAMES, PREFIX},
};

/// The imports as a part of the store.
#[derive(Debug)]
pub struct ImportRows(pub Arc<Imports>);

impl SavedRows for ImportRows {
    fn prefix(&self) -> &'static [u8] {
        PREFIX
    }

    fn load<'a>(&'a self, store: &'a Arc<dyn Store>) -> BoxFuture<'a, Result<usize, StoreError>> {
        async { Ok(self.restore(store.scan(NAMES).try_concat().await?)) }.boxed()
    }

    fn restore(&self, saved: Vec<Entry>) -> usize {
        self.0.note(&saved)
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
        for name in self.0.quotes.charts.imported.remove(symbol, removal) {
            self.0.unload(&name);
            self.0.quotes.market.set_kept(symbol, self.0.quotes.charts.imported.has(symbol));
            let prefixes = self.rows_of(symbol);
            self.0.unsaved.lock().retain(|key, _| !prefixes.iter().any(|prefix| key.starts_with(prefix)));
        }
    }

    fn flush(&self) -> BoxFuture<'_, ()> {
        async { self.0.loaded_names().iter().for_each(|name| self.0.collect(name)) }.boxed()
    }

    fn take_unsaved(&self, is_last: bool) -> Vec<Change> {
        if is_last {
            self.0.loaded_names().iter().for_each(|name| self.0.collect(name));
        }
        let unsaved = std::mem::take(&mut *self.0.unsaved.lock());
        unsaved.into_values().map(|Entry { key, stamp, value }| Change::Put { key, stamp, value }).collect()
    }
}
