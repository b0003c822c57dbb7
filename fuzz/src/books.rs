//! Checks for book records, and for the books and views that they lead to.

use std::collections::BTreeMap;

use serde::Deserialize;
use tickwire_quotes::{
    Amount, Book, BookFields, BookKind, BookRecord, Decimal, DeltaPlace, Level, PriceStep, ViewShape,
};

/// The limit of the second book. Short inputs must reach it.
const LEVELS_FEW: usize = 3;
const STEPS: [&str; 4] = ["0.000000000000000001", "0.5", "2", "500000000000000000"];

/// Each side has positive prices, each once and the best first. A delta has a number, and a snapshot no empty level.
pub fn check_record(record: &BookRecord) {
    let BookFields { kind, bids, asks, seq, .. } = record.fields();
    assert!(bids.is_sorted_by(|one, next| one.price > next.price));
    assert!(asks.is_sorted_by(|one, next| one.price < next.price));
    assert!(*kind != BookKind::Delta || seq.is_some());
    for level in bids.iter().chain(asks) {
        assert!(!level.price.is_zero());
        assert!(*kind != BookKind::Snapshot || !level.size.is_zero());
    }
}

/// A book beside a simple model of it, and beside a book with few levels.
pub struct CheckedBook {
    book: Book,
    short: Book,
    bids: BTreeMap<Decimal, Decimal>,
    asks: BTreeMap<Decimal, Decimal>,
    window: usize,
}

impl CheckedBook {
    /// Applies a record as an owner does. Returns `false` for a delta that an owner refuses.
    pub fn apply(slot: &mut Option<Self>, record: &BookRecord) -> bool {
        match (record.fields().kind, slot.as_mut()) {
            (BookKind::Snapshot, _) => slot.insert(Self::new(record)).compare(record),
            (BookKind::Stale, _) => *slot = None,
            (BookKind::Delta, None) => return false,
            (BookKind::Delta, Some(checked)) => match checked.book.place_of(record) {
                DeltaPlace::AfterGap => return false,
                DeltaPlace::Heartbeat | DeltaPlace::Repeated => {}
                DeltaPlace::Next => {
                    checked.book.apply(record);
                    checked.short.apply(record);
                    checked.compare(record);
                }
            },
        }
        true
    }

    fn new(snapshot: &BookRecord) -> Self {
        Self {
            book: Book::new(snapshot, Book::LEVELS_MAX),
            short: Book::new(snapshot, LEVELS_FEW),
            bids: BTreeMap::new(),
            asks: BTreeMap::new(),
            window: snapshot.fields().window.map_or(usize::MAX, |levels| levels.get() as usize),
        }
    }

    /// Applies a record to the model, which must then equal the book.
    fn compare(&mut self, record: &BookRecord) {
        for (side, changes) in [(&mut self.bids, &record.fields().bids), (&mut self.asks, &record.fields().asks)] {
            side.extend(changes.iter().map(|level| (level.price, level.size)));
            side.retain(|_, size| !size.is_zero());
        }
        self.bids = std::mem::take(&mut self.bids).into_iter().rev().take(self.window).collect();
        self.asks = std::mem::take(&mut self.asks).into_iter().take(self.window).collect();
        let level = |(&price, &size): (&Decimal, &Decimal)| Level { price, size };
        assert!(self.book.bids().levels().eq(self.bids.iter().rev().map(level)));
        assert!(self.book.asks().levels().eq(self.asks.iter().map(level)));
    }

    /// Views equal the model, also after a move to another node. With fewer levels, a view is the same or says that it is incomplete.
    pub fn check_views(&self) {
        let moved = Book::new(&self.short.snapshot(None), LEVELS_FEW);
        let steps = STEPS.map(|step| Some(PriceStep::new(step.parse().unwrap()).unwrap()));
        for (step, depth) in [None, None].into_iter().chain(steps).zip([2, 5].into_iter().cycle()) {
            let shape = ViewShape { depth, step };
            let view = View::of(&self.book, shape);
            let width = step.map_or(1, |step| units(&step.get().to_string()));
            check_rows(&view.bids, groups(&self.bids, |price| price / width * width).into_iter().rev().take(depth));
            check_rows(&view.asks, groups(&self.asks, |price| price.next_multiple_of(width)).into_iter().take(depth));
            let best = self.bids.keys().next_back().zip(self.asks.keys().next());
            assert_eq!(view.crossed, best.is_some_and(|(bid, ask)| bid > ask));
            let short = View::of(&self.short, shape);
            assert!(short.incomplete || (short.bids == view.bids && short.asks == view.asks), "{short:?} {view:?}");
            assert_eq!(View::of(&moved, shape), short);
        }
    }
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
struct View {
    bids: Vec<[String; 2]>,
    asks: Vec<[String; 2]>,
    book_seq: Option<u64>,
    crossed: bool,
    incomplete: bool,
}

impl View {
    fn of(book: &Book, shape: ViewShape) -> Self {
        let mut json = b"{".to_vec();
        book.write_view(shape, &mut json);
        json.push(b'}');
        serde_json::from_slice(&json).expect("a view is JSON")
    }
}

/// The sum of the sizes for each rounded price.
fn groups(side: &BTreeMap<Decimal, Decimal>, round: impl Fn(u128) -> u128) -> BTreeMap<u128, Amount> {
    let mut sums = BTreeMap::<u128, Amount>::new();
    for (price, size) in side {
        let size = Amount::from(*size);
        sums.entry(round(units(&price.to_string()))).and_modify(|sum| *sum = *sum + size).or_insert(size);
    }
    sums
}

fn check_rows(rows: &[[String; 2]], expected: impl Iterator<Item = (u128, Amount)>) {
    let seen: Vec<_> = rows.iter().map(|[price, size]| (units(price), size.clone())).collect();
    assert_eq!(seen, expected.map(|(price, size)| (price, size.to_string())).collect::<Vec<_>>());
}

/// A number as a multiple of its 18th decimal place.
fn units(number: &str) -> u128 {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    format!("{whole}{fraction:0<18}").parse().expect("a price has only digits")
}
