//! State that is saved in rows beside the quotes. A subsystem implements [`SavedRows`], and `persistence` calls it.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{FutureExt as _, TryStreamExt as _, future::BoxFuture};
use tickwire_market::Symbol;
use tickwire_store::{Change, Entry, Store, StoreError, StoreStamp};

/// A part of the node that keeps its state in rows of the store.
pub trait SavedRows: Send + Sync + std::fmt::Debug {
    /// The beginning of all its keys, which ends with a slash.
    fn prefix(&self) -> &'static [u8];

    /// Reads what the node needs before it is ready. Returns how many rows are unreadable.
    fn load<'a>(&'a self, store: &'a Arc<dyn Store>) -> BoxFuture<'a, Result<usize, StoreError>> {
        async { Ok(self.restore(store.scan(self.prefix()).try_concat().await?)) }.boxed()
    }

    /// Continues from the rows that were saved. Returns how many of them are unreadable.
    fn restore(&self, saved: Vec<Entry>) -> usize;

    /// The store may have lost rows, so [`take_unsaved`](Self::take_unsaved) should return all of them once more.
    fn save_again(&self) {}

    /// The store has certainly lost changes, perhaps also some that the node no longer has.
    fn mark_losses(&self) {}

    /// Whether new rows are saved although the store has reached its limit. That is safe if they replace others, or
    /// have another bound.
    fn is_saved_when_full(&self) -> bool {
        false
    }

    /// Tells the part before each save whether the store lacks room for further rows. Only parts that [can hold rows
    /// back](Self::can_hold_back) need this.
    fn hold_back(&self, _lacks_room: bool) {}

    /// Whether the part limits its rows itself, so that none of them may be dropped.
    fn can_hold_back(&self) -> bool {
        false
    }

    /// Whether it has held back rows that are still not returned.
    fn has_backlog(&self) -> bool {
        false
    }

    /// The beginnings of the keys of all rows of a symbol.
    fn rows_of(&self, _: &Symbol) -> Vec<Vec<u8>> {
        Vec::new()
    }

    /// Forgets the rows of a removed symbol that were collected.
    fn forget(&self, _: &Symbol, _removal: u64) {}

    /// The version of the newest rows that are deleted with a symbol. `removal` is the time of its removal in
    /// microseconds since the Unix epoch.
    fn last_removed(&self, _removal: u64) -> StoreStamp {
        StoreStamp::MAX
    }

    /// Stops holding changes back, for an export. Resolves when the next [`take_unsaved`](Self::take_unsaved) at the
    /// latest returns all earlier ones.
    fn flush(&self) -> BoxFuture<'_, ()> {
        async {}.boxed()
    }

    /// Prepares [`take_unsaved`](Self::take_unsaved), which runs at a low priority. Take locks that clients wait for
    /// only here, because a thread of low priority holds a lock much longer when the others are busy.
    fn collect_unsaved(&self) {}

    /// The rows that have changed since the last call. `is_last` means that the node stops, so that nothing may be left
    /// for later.
    fn take_unsaved(&self, is_last: bool) -> Vec<Change>;

    /// Says that the store has saved the rows that were taken: all, or all that no absent database holds up.
    fn confirm_saved(&self, _has_all: bool) {}

    /// The keys whose stored rows must be read before they are changed, so that the bars in them are not overwritten.
    fn take_unread(&self) -> Vec<Bytes> {
        Vec::new()
    }
}
