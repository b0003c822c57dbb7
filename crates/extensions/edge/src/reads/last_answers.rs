//! The statistics and rankings that an edge node has last read from the core cluster. It serves them during an outage.

use std::collections::BTreeSet;

use hashbrown::HashMap;
use tickwire_market::Symbol;
use tickwire_topics::aggregates::{DerivedAnswer, DerivedQuery};

#[derive(Debug)]
pub(super) struct LastAnswers {
    /// Emptied when it has `symbols_max` entries.
    statistics: HashMap<Symbol, DerivedAnswer>,
    symbols_max: usize,
    /// Each ranking of the live symbols, and that of their delayed copies.
    movers: [Option<DerivedAnswer>; 2],
    active: [Option<DerivedAnswer>; 2],
    day_leaders: [Option<DerivedAnswer>; 2],
}

impl LastAnswers {
    pub(super) fn new(symbols_max: usize) -> Self {
        Self {
            statistics: HashMap::new(),
            symbols_max,
            movers: [None, None],
            active: [None, None],
            day_leaders: [None, None],
        }
    }

    /// All symbols of a cached ranking are stale.
    pub(super) fn read(&self, query: &DerivedQuery) -> Option<DerivedAnswer> {
        let side = usize::from(query.ranks_copies());
        let last = match query {
            DerivedQuery::Bars(_) => None,
            DerivedQuery::Statistics(symbol) => self.statistics.get(symbol),
            DerivedQuery::Movers(_) => self.movers[side].as_ref(),
            DerivedQuery::Active(_) => self.active[side].as_ref(),
            DerivedQuery::DayLeaders(_) => self.day_leaders[side].as_ref(),
        };
        Some(last?.clone().with_stale(|_| true))
    }

    /// Keeps an answer if it fits its query, and returns it.
    pub(super) fn keep(&mut self, query: &DerivedQuery, answer: DerivedAnswer) -> DerivedAnswer {
        let side = usize::from(query.ranks_copies());
        match (query, &answer) {
            (DerivedQuery::Statistics(symbol), DerivedAnswer::Statistics(read)) if read.has_figures() => {
                if self.statistics.len() >= self.symbols_max {
                    self.statistics.clear();
                }
                self.statistics.insert(symbol.clone(), answer.clone());
            }
            (DerivedQuery::Movers(_), DerivedAnswer::Movers(..)) => self.movers[side] = Some(answer.clone()),
            (DerivedQuery::Active(_), DerivedAnswer::Active(..)) => self.active[side] = Some(answer.clone()),
            (DerivedQuery::DayLeaders(_), DerivedAnswer::DayLeaders(..)) => {
                self.day_leaders[side] = Some(answer.clone());
            }
            // On the wire, an empty list of active symbols looks like an empty list of movers.
            (DerivedQuery::Active(_), DerivedAnswer::Movers(..)) => {
                return self.keep(query, DerivedAnswer::Active(Vec::new(), BTreeSet::new()));
            }
            _ => {}
        }
        answer
    }
}
