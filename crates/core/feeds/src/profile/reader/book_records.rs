//! Finds the book that a record is for, and the books that an unreadable message may have been for.

use std::collections::HashSet;

use tickwire_quotes::{JsonMessage, Quote, Symbol};

use super::{NAME_BYTES_MAX, Reader, Unread, find_in_any_case};
use crate::{
    books::BookFault,
    profile::{event::Event, record::Record, rule::Rule},
};

impl Reader {
    pub(super) fn read_book<'a>(
        &mut self,
        number: usize,
        rule: &'a Rule,
        source: &mut JsonMessage<'a>,
        captured: Option<&str>,
        emit: &mut dyn FnMut(Event<'_>),
    ) -> Result<(), Unread> {
        let name = Record::read_symbol(rule, source)?;
        let name = name.as_deref().or(captured).unwrap_or_default();
        let instrument = self.instrument(Some(name))?;
        let symbol = instrument.symbol.clone();
        let scale = instrument.scale;
        let mut records = Vec::new();
        match self.books.apply(rule, &symbol, scale, source, self.now_us, &mut records) {
            Ok(ts) => {
                emit(Event::Book { symbol, ts });
                self.publish_book(number, name, ts, records, emit);
            }
            Err(BookFault::NoSnapshot) => emit(Event::NoSnapshot(symbol)),
            Err(fault) => {
                let reason = fault.label();
                if let BookFault::Invalid(rejection) = fault {
                    self.books.note_loss(&symbol);
                    emit(Event::Rejected { rule: number, rejection });
                }
                emit(self.books.invalidate(&symbol, reason, records));
            }
        }
        Ok(())
    }

    /// Emits the records of a book, and its best levels if the rule asks for them.
    pub(super) fn publish_book(
        &mut self,
        rule: usize,
        name: &str,
        ts: Option<i64>,
        mut records: Vec<Quote>,
        emit: &mut dyn FnMut(Event<'_>),
    ) {
        if self.profile.read[rule].top
            && let Some(instrument) = find_in_any_case(&mut self.instruments, name)
        {
            records.extend(self.books.copies.book(&instrument.symbol).and_then(|book| instrument.top_quote(book, ts)));
        }
        for quote in records {
            emit(Event::Record { rule, quote });
        }
    }

    /// Makes the books stale that may have lost a change in this message.
    pub(super) fn suspect_books(&mut self, message: &[u8], emit: &mut dyn FnMut(Event<'_>)) {
        let mut suspects = self.symbols_in(message);
        let can_have_others = message.trim_ascii_start().starts_with(b"[")
            || self.profile.book_rules().any(Rule::has_symbol_in_each_record);
        if self.profile.has_deltas() && (suspects.is_empty() || can_have_others) {
            suspects.extend(self.books.unnumbered());
        }
        for symbol in suspects {
            self.books.note_loss(&symbol);
            if self.books.copies.book(&symbol).is_some() {
                emit(self.books.invalidate(&symbol, "book_unreadable", Vec::new()));
            }
        }
    }

    /// The symbols between two quotation marks. The end of a cut message could be the start of a longer name.
    fn symbols_in(&self, message: &[u8]) -> Vec<Symbol> {
        let texts = message.rsplit(|byte| *byte == b'"').skip(1).filter(|text| text.len() <= NAME_BYTES_MAX);
        let names = texts
            .filter_map(|text| std::str::from_utf8(text).ok())
            .flat_map(|text| self.profile.book_rules().map(move |rule| rule.when.symbol_in(text).unwrap_or(text)));
        let symbols: HashSet<_> = names.filter_map(|name| Some(&self.instruments.get(name)?.symbol)).collect();
        symbols.into_iter().cloned().collect()
    }
}
