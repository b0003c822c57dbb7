//! The payloads that travel in blocks, within a limit of memory.

use std::collections::BTreeSet;

use hashbrown::HashMap;

use crate::metrics;

/// How long a transfer waits for its next block. A client gives up after 93 s.
const LIFETIME_MS: u64 = 100_000;

/// The memory of an entry without its payload.
const ENTRY_BYTES: usize = 192;

/// Transfers by the digests of their keys. If they need too much memory, the longest waiting one is dropped.
#[derive(Debug)]
pub(super) struct Transfers<T> {
    entries: HashMap<u64, Transfer<T>>,
    /// The time of the last block of each transfer, with its digest.
    order: BTreeSet<(u64, u64)>,
    bytes: usize,
    bytes_max: usize,
}

#[derive(Debug)]
struct Transfer<T> {
    value: T,
    bytes: usize,
    used_at: u64,
}

impl<T> Transfers<T> {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { entries: HashMap::new(), order: BTreeSet::new(), bytes: 0, bytes_max }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn get(&self, digest: u64) -> Option<&T> {
        self.entries.get(&digest).map(|transfer| &transfer.value)
    }

    pub(super) fn take(&mut self, digest: u64) -> Option<T> {
        let transfer = self.entries.remove(&digest)?;
        self.order.remove(&(transfer.used_at, digest));
        self.bytes -= transfer.bytes;
        Some(transfer.value)
    }

    /// Adds or replaces a transfer whose payload has so many bytes. One that is larger than the limit stays alone.
    pub(super) fn insert(&mut self, digest: u64, value: T, bytes: usize, now: u64) {
        self.take(digest);
        let bytes = bytes + ENTRY_BYTES;
        while self.bytes + bytes > self.bytes_max
            && let Some(&(_, oldest)) = self.order.first()
        {
            self.take(oldest);
            metrics::dropped("transfers_full", 1);
        }
        self.bytes += bytes;
        self.order.insert((now, digest));
        self.entries.insert(digest, Transfer { value, bytes, used_at: now });
    }

    pub(super) fn expire(&mut self, now: u64) {
        while let Some(&(_, oldest)) = self.order.first().filter(|(used_at, _)| used_at + LIFETIME_MS <= now) {
            self.take(oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfer_that_has_waited_longest_makes_room() {
        let mut transfers = Transfers::new(3 * (1_000 + ENTRY_BYTES));
        for (now, digest) in (0..).zip([1, 2, 3, 1, 4]) {
            transfers.insert(digest, (), 1_000, now);
        }
        assert_eq!([2, 3].map(|digest| transfers.take(digest).is_some()), [false, true]);
        transfers.expire(3 + LIFETIME_MS);
        assert_eq!((transfers.take(1), transfers.take(4), transfers.bytes()), (None, Some(()), 0));
    }
}
