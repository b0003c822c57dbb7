//! Which stores an owner still has to read for which symbols. Pure.
//!
//! A symbol is in each list at most once, so the market's limit of symbols bounds them.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use tickwire_bars::StoreProgress;
use tickwire_market::Symbol;
use tickwire_pubsub::NodeId;
use tokio::time::Instant;

/// How long the readers of a symbol wait for its saved bars. After that, they get a marked answer.
const READER_WAIT: Duration = Duration::from_secs(1);

/// A store counts as missing when a symbol has waited for it this long.
const BEHIND_AFTER: Duration = Duration::from_secs(2);

/// The most symbols in one read. A reader waits for the read that is under way, and for its own.
const BATCH_MAX: usize = 64;

/// The first and the longest pause before a store is asked again for a symbol.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Tells the acquisitions of one symbol apart. Rows that were read for an earlier one may be outdated or removed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Ticket(u64);

/// What the stores that are absent or damaged may have had.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lack {
    Nothing,
    OldBars,
    RecentBars,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Need {
    Required,
    /// The symbol was acquired from all stores. Only a partition can have left further bars with a new peer.
    Precaution,
}

#[derive(Debug)]
struct DueRead {
    need: Need,
    ticket: Ticket,
    since: Instant,
    not_before: Instant,
}

/// The store of one node.
#[derive(Debug, Default)]
struct Source {
    symbols: BTreeMap<Symbol, DueRead>,
    is_being_read: bool,
    has_failed: bool,
}

impl Source {
    fn add(&mut self, symbol: Symbol, ticket: Ticket, need: Need, now: Instant) {
        self.symbols.insert(symbol, DueRead { ticket, need, since: now, not_before: now });
    }

    fn is_required_for(&self, symbol: &Symbol) -> bool {
        self.symbols.get(symbol).is_some_and(|read| read.need == Need::Required)
    }
}

/// Each symbol is read from the own store first, and then from those of all peers.
#[derive(Debug)]
pub(crate) struct UnreadSymbols {
    local: NodeId,
    sources: BTreeMap<NodeId, Source>,
    /// The symbols that were acquired without the store of an absent node.
    partial: BTreeSet<Symbol>,
    lack: Lack,
    /// The symbols with an unreadable row.
    damaged: BTreeSet<Symbol>,
    /// The symbols that readers wait for, and since when. They are read first.
    awaited: BTreeMap<Symbol, Instant>,
    /// The symbols whose new bars wait to be saved. They are read next.
    unsaved: BTreeSet<Symbol>,
    /// The symbols that are read once more, and when.
    repeats: VecDeque<(Instant, Symbol)>,
    /// The unread symbols that have come with their first quote.
    new: BTreeSet<Symbol>,
    last_ticket: Ticket,
}

impl UnreadSymbols {
    pub(crate) fn new(local: NodeId) -> Self {
        Self {
            sources: BTreeMap::from([(local.clone(), Source::default())]),
            local,
            partial: BTreeSet::new(),
            lack: Lack::Nothing,
            damaged: BTreeSet::new(),
            awaited: BTreeMap::new(),
            unsaved: BTreeSet::new(),
            repeats: VecDeque::new(),
            new: BTreeSet::new(),
            last_ticket: Ticket::default(),
        }
    }

    /// Begins with a symbol, or begins again.
    pub(crate) fn acquire(&mut self, symbol: Symbol, now: Instant) {
        self.release(&symbol);
        self.last_ticket.0 += 1;
        self.sources.entry(self.local.clone()).or_default().add(symbol, self.last_ticket, Need::Required, now);
    }

    pub(crate) fn acquire_new(&mut self, symbol: Symbol, now: Instant) {
        self.acquire(symbol.clone(), now);
        self.new.insert(symbol);
    }

    pub(crate) fn is_new(&self, symbol: &Symbol) -> bool {
        self.new.contains(symbol)
    }

    pub(crate) fn acquire_again(&mut self, symbol: Symbol, at: Instant) {
        self.repeats.push_back((at, symbol));
    }

    /// Forgets a symbol that has left this node.
    pub(crate) fn release(&mut self, symbol: &Symbol) {
        for source in self.sources.values_mut() {
            source.symbols.remove(symbol);
        }
        self.partial.remove(symbol);
        self.damaged.remove(symbol);
        self.new.remove(symbol);
        self.awaited.remove(symbol);
        self.unsaved.remove(symbol);
    }

    pub(crate) fn lacks_stores(&self) -> bool {
        self.lack != Lack::Nothing
    }

    pub(crate) fn knows(&self, node: &NodeId) -> bool {
        self.sources.contains_key(node)
    }

    /// Sets the peers with stores of their own. A new one may have bars of any symbol in `owned`.
    pub(crate) fn set_peers(&mut self, peers: &[NodeId], owned: &[Symbol], lack: Lack, now: Instant) {
        for (_, gone) in self.sources.extract_if(.., |node, _| *node != self.local && !peers.contains(node)) {
            self.partial.extend(gone.symbols.keys().filter(|symbol| gone.is_required_for(symbol)).cloned());
        }

        for peer in peers {
            if !self.knows(peer) {
                let mut source = Source::default();
                let read = owned.iter().filter(|symbol| !self.lacks_own_rows(symbol));
                for symbol in read {
                    let need = if self.is_complete(symbol) { Need::Precaution } else { Need::Required };
                    source.add(symbol.clone(), self.last_ticket, need, now);
                }
                self.sources.insert(peer.clone(), source);
            }
        }

        self.lack = lack;
        if lack == Lack::Nothing {
            self.partial.clear();
        }
    }

    /// The next symbols for each store that is not being read.
    pub(crate) fn begin_reads(&mut self, now: Instant) -> Vec<(NodeId, Vec<(Symbol, Ticket)>)> {
        let due = self.repeats.partition_point(|(at, _)| *at <= now);
        for (_, symbol) in Vec::from_iter(self.repeats.drain(..due)) {
            self.acquire(symbol, now);
        }

        let mut reads = Vec::new();
        for (node, source) in self.sources.iter_mut().filter(|(_, it)| !it.is_being_read && !it.symbols.is_empty()) {
            let due = |symbol: &Symbol| {
                let read = source.symbols.get(symbol).filter(|read| read.not_before <= now)?;
                Some((symbol.clone(), read.ticket))
            };
            let mut batch: Vec<_> = self.awaited.keys().filter_map(due).take(BATCH_MAX).collect();
            if batch.is_empty() && *node == self.local {
                batch.extend(self.unsaved.iter().filter_map(due).take(BATCH_MAX));
            }
            if batch.is_empty() {
                let all = source.symbols.iter().filter(|(_, read)| read.not_before <= now);
                batch.extend(all.map(|(symbol, read)| (symbol.clone(), read.ticket)).take(BATCH_MAX));
            }

            source.is_being_read = !batch.is_empty();
            reads.extend(source.is_being_read.then(|| (node.clone(), batch)));
        }
        reads
    }

    pub(crate) fn end_read(&mut self, node: &NodeId) {
        self.sources.get_mut(node).into_iter().for_each(|source| source.is_being_read = false);
    }

    pub(crate) fn end_all_reads(&mut self) {
        self.sources.values_mut().for_each(|source| source.is_being_read = false);
    }

    /// Readers do not wait for a store whose last read has failed.
    pub(crate) fn set_failed(&mut self, node: &NodeId, has_failed: bool) {
        self.sources.get_mut(node).into_iter().for_each(|source| source.has_failed = has_failed);
    }

    pub(crate) fn is_current(&self, node: &NodeId, symbol: &Symbol, ticket: Ticket) -> bool {
        self.sources.get(node).and_then(|source| source.symbols.get(symbol)).is_some_and(|read| read.ticket == ticket)
    }

    /// Asks a store again after a pause, which grows.
    pub(crate) fn postpone(&mut self, node: &NodeId, symbol: &Symbol, now: Instant) {
        if let Some(read) = self.sources.get_mut(node).and_then(|source| source.symbols.get_mut(symbol)) {
            read.not_before = now + ((now - read.since) / 4).clamp(PAUSE_MIN, PAUSE_MAX);
        }
    }

    /// The memory has the rows of a store.
    pub(crate) fn set_read(&mut self, node: &NodeId, symbol: &Symbol, now: Instant) {
        let Some(read) = self.sources.get_mut(node).and_then(|source| source.symbols.remove(symbol)) else { return };

        if *node == self.local {
            let peers = self.sources.iter_mut().filter(|(other, _)| *other != node);
            peers.for_each(|(_, source)| source.add(symbol.clone(), read.ticket, Need::Required, now));
            self.partial.extend(self.lacks_stores().then(|| symbol.clone()));
            self.unsaved.remove(symbol);
        }
        if !self.is_unread(symbol) {
            self.awaited.remove(symbol);
            self.new.remove(symbol);
        }
    }

    fn lacks_own_rows(&self, symbol: &Symbol) -> bool {
        self.sources[&self.local].symbols.contains_key(symbol)
    }

    fn is_unread(&self, symbol: &Symbol) -> bool {
        self.sources.values().any(|source| source.is_required_for(symbol))
    }

    /// Whether no store can have recent bars of a symbol that the memory lacks.
    pub(crate) fn is_complete(&self, symbol: &Symbol) -> bool {
        !self.is_unread(symbol) && !self.partial.contains(symbol) && !self.damaged.contains(symbol)
    }

    pub(crate) fn may_be_outdated(&self, symbol: &Symbol) -> bool {
        self.is_unread(symbol) || (self.lack == Lack::RecentBars && self.partial.contains(symbol))
    }

    pub(crate) fn progress(&self, symbol: &Symbol) -> StoreProgress {
        if self.lacks_own_rows(symbol) || self.is_coming(symbol) {
            return StoreProgress::Reading;
        }
        if self.may_be_outdated(symbol) { StoreProgress::Partial } else { StoreProgress::Complete }
    }

    /// Whether a store that works is still to be read for a symbol.
    fn is_coming(&self, symbol: &Symbol) -> bool {
        self.sources.values().any(|source| !source.has_failed && source.is_required_for(symbol))
    }

    pub(crate) fn set_damaged(&mut self, symbol: &Symbol) {
        self.damaged.insert(symbol.clone());
    }

    /// Whether a reader should wait. If so, the symbol is read next.
    pub(crate) fn delays_reader(&mut self, symbol: &Symbol, now: Instant) -> bool {
        self.is_coming(symbol) && now < *self.awaited.entry(symbol.clone()).or_insert(now) + READER_WAIT
    }

    /// The same for a save.
    pub(crate) fn delays_save(&mut self, symbol: &Symbol, now: Instant) -> bool {
        self.unsaved.extend(self.lacks_own_rows(symbol).then(|| symbol.clone()));
        self.blocks_save(symbol, now)
    }

    /// A save needs the own store. A new symbol also waits briefly for the others.
    pub(crate) fn blocks_save(&self, symbol: &Symbol, now: Instant) -> bool {
        let mut reads = self.sources.values().filter_map(|source| source.symbols.get(symbol));
        self.lacks_own_rows(symbol) || (self.is_new(symbol) && reads.any(|read| now < read.since + READER_WAIT))
    }

    /// The symbols whose saves may have to wait.
    pub(crate) fn own_or_new(&self) -> impl Iterator<Item = &Symbol> {
        self.sources[&self.local].symbols.keys().chain(&self.new)
    }

    /// The number of reads that are still to come, without those from peers whose stores fail.
    pub(crate) fn backlog(&self) -> usize {
        let working = self.sources.iter().filter(|(node, source)| !source.has_failed || **node == self.local);
        working.map(|(_, source)| source.symbols.len()).sum::<usize>() + self.repeats.len()
    }

    /// The nodes whose stores fail, or have left a symbol unread for a while.
    pub(crate) fn behind(&self, now: Instant) -> impl Iterator<Item = &NodeId> {
        let is_behind = move |source: &Source| {
            let mut required = source.symbols.values().filter(|read| read.need == Need::Required);
            required.any(|read| source.has_failed || now - read.since >= BEHIND_AFTER)
        };
        self.sources.iter().filter(move |(_, source)| is_behind(source)).map(|(node, _)| node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_symbols(count: usize, now: Instant) -> (UnreadSymbols, NodeId, Vec<Symbol>) {
        let local = NodeId::new("a", 1);
        let mut unread = UnreadSymbols::new(local.clone());
        let symbols: Vec<_> = (0..count).map(|number| Symbol::new(&format!("S{number:04}")).unwrap()).collect();
        symbols.iter().for_each(|symbol| unread.acquire(symbol.clone(), now));
        (unread, local, symbols)
    }

    #[test]
    fn readers_come_first_and_unsaved_bars_next() {
        let now = Instant::now();
        let (mut unread, local, symbols) = with_symbols(1_000, now);
        assert!(unread.delays_save(&symbols[800], now) && unread.delays_reader(&symbols[900], now));

        for expected in [900, 800, 0] {
            assert_eq!(unread.begin_reads(now)[0].1[0].0, symbols[expected]);
            unread.set_read(&local, &symbols[expected], now);
            unread.end_read(&local);
        }
    }

    #[test]
    fn reader_waits_briefly_and_then_learns_of_the_store() {
        let now = Instant::now();
        let (mut unread, local, symbols) = with_symbols(1, now);
        assert!(unread.delays_reader(&symbols[0], now));
        assert_eq!(unread.behind(now).count(), 0);

        let later = now + BEHIND_AFTER;
        assert!(!unread.delays_reader(&symbols[0], later) && !unread.is_complete(&symbols[0]));
        assert!(unread.behind(later).eq([&local]));
    }

    #[test]
    fn returning_node_delays_only_the_symbols_that_came_without_it() {
        let now = Instant::now();
        let (mut unread, local, symbols) = with_symbols(2, now);
        unread.set_read(&local, &symbols[0], now);
        unread.set_peers(&[], &[], Lack::OldBars, now);
        unread.set_read(&local, &symbols[1], now);
        assert!(!unread.is_complete(&symbols[1]) && !unread.may_be_outdated(&symbols[1]));

        unread.set_peers(&[NodeId::new("b", 2)], &symbols, Lack::Nothing, now);
        assert!(!unread.delays_reader(&symbols[0], now) && unread.delays_reader(&symbols[1], now));
        assert_eq!(unread.backlog(), 2);
    }

    #[test]
    fn rows_of_an_earlier_acquisition_do_not_count() {
        let now = Instant::now();
        let (mut unread, local, _) = with_symbols(1, now);
        let (symbol, ticket) = unread.begin_reads(now)[0].1[0].clone();
        assert!(unread.is_current(&local, &symbol, ticket));

        unread.acquire(symbol.clone(), now);
        assert!(!unread.is_current(&local, &symbol, ticket));
    }
}
