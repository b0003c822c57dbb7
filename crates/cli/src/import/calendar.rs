//! Asks the node for trading hours and instruments, if a file needs them. It blocks, so it runs outside of the runtime's thread.

use std::{
    cell::RefCell,
    collections::{HashMap, HashSet},
    rc::Rc,
};

use tickwire_quotes::{BarCalendar, Interval, PriceRange, SignedSymbols, Symbol};
use tokio::runtime::Handle;

use super::{
    Args,
    node::{CalendarPage, Node},
};
use crate::failure::{Failure, Outcome};

/// A response has 100 days. The rest is a margin for sessions that end on another date in UTC.
const PAGE_DAYS: i64 = 96;
const MARGIN_DAYS: i64 = 2;

/// The start, the end and the trading day of each session.
type Sessions = Rc<[[i64; 3]]>;

pub(super) struct NodeCalendar {
    node: Node,
    signed: SignedSymbols,
    now: i64,
    known: RefCell<Known>,
}

#[derive(Default)]
struct Known {
    pages: HashMap<(Symbol, i64), Sessions>,
    /// The symbols of one market share their pages.
    distinct: HashSet<Sessions>,
    without_hours: HashSet<Symbol>,
    failure: Option<Failure>,
}

impl NodeCalendar {
    pub(super) fn new(node: Node, signed: SignedSymbols) -> Self {
        Self { node, signed, now: jiff::Timestamp::now().as_microsecond(), known: RefCell::default() }
    }

    pub(super) fn is_listed(&self, symbol: &Symbol) -> Result<bool, Failure> {
        Ok(self.ask(symbol, self.now)?.listed)
    }

    /// Fails if the node has left a question unanswered, so that no row gets a guessed day.
    pub(super) fn check(&self) -> Outcome {
        self.known.borrow_mut().failure.take().map_or(Ok(()), Err)
    }

    fn ask(&self, symbol: &Symbol, from: i64) -> Result<CalendarPage, Failure> {
        Handle::current().block_on(self.node.calendar(symbol, from))
    }

    fn sessions_around(&self, symbol: Symbol, time: i64) -> Option<Sessions> {
        let mut known = self.known.borrow_mut();
        if known.failure.is_some() || known.without_hours.contains(&symbol) {
            return None;
        }
        let day = Interval::Day.micros();
        let key = (symbol, time - time.rem_euclid(PAGE_DAYS * day) - MARGIN_DAYS * day);
        if !known.pages.contains_key(&key) {
            match self.ask(&key.0, key.1).map(|page| page.sessions) {
                Ok(Some(sessions)) => {
                    let shared = known.distinct.get(sessions.as_slice()).cloned().unwrap_or_else(|| sessions.into());
                    known.distinct.insert(shared.clone());
                    known.pages.insert(key.clone(), shared);
                }
                Ok(None) => known.without_hours.extend([key.0.clone()]),
                Err(failure) => known.failure = Some(failure),
            }
        }
        known.pages.get(&key).cloned()
    }
}

/// The calendar for the rows of one file.
pub(super) struct FileCalendar<'a> {
    pub(super) node: &'a NodeCalendar,
    pub(super) args: &'a Args,
    pub(super) file_symbol: Option<Symbol>,
}

impl FileCalendar<'_> {
    fn symbol(&self, cell: Option<&[u8]>) -> Option<Symbol> {
        let named =
            || cell.map_or_else(|| self.file_symbol.clone(), |cell| std::str::from_utf8(cell).ok()?.parse().ok());
        self.args.symbol.clone().or_else(|| named().filter(|symbol| self.args.selects(symbol.as_str())))
    }

    fn sessions_around(&self, cell: Option<&[u8]>, time: i64) -> Option<Sessions> {
        self.node.sessions_around(self.symbol(cell)?, time)
    }
}

impl BarCalendar for FileCalendar<'_> {
    fn now(&self) -> i64 {
        self.node.now
    }

    fn trading_day(&self, symbol: Option<&[u8]>, time: i64) -> Option<i64> {
        let sessions = self.sessions_around(symbol, time)?;
        sessions.iter().find_map(|&[start, end, day]| (start..end).contains(&time).then_some(day))
    }

    fn end_of_day(&self, symbol: Option<&[u8]>, day: i64) -> Option<i64> {
        let sessions = self.sessions_around(symbol, day)?;
        sessions.iter().rev().find_map(|&[_, end, own]| (own == day).then_some(end))
    }

    fn price_range(&self, symbol: Option<&[u8]>) -> PriceRange {
        if self.node.signed.is_empty() {
            return PriceRange::Positive;
        }
        self.symbol(symbol).map_or(PriceRange::Positive, |symbol| self.node.signed.range_of(symbol.as_str()))
    }
}
