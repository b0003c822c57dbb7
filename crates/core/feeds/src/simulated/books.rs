//! The order books of a simulated market. The best levels are the bid and ask of the newest quote, and the others rest on a grid of prices.

use tickwire_quotes::{Book, BookFields, BookKind, BookSide, Decimal, Level, Quote};

use super::{Listing, whole};

/// The levels of a side. This fills the deepest topic.
const DEPTH: u32 = 100;
/// The largest distance between two levels as a share of the price, unless the last digit is worth more.
const GRID_SHARE: f64 = 2e-5;
/// The chance that a quote changes the size of the second level. It falls with the distance from the best price.
const CHANGE_CHANCE: f64 = 0.5;

/// Where the worse prices of a side are.
#[derive(Clone, Copy)]
enum Direction {
    Down,
    Up,
}

impl Listing {
    /// The record after which a book agrees with a quote: a delta, or a snapshot if there is no book yet.
    pub(super) fn book_after(&self, quote: &Quote, book: Option<&Book>, rng: &mut fastrand::Rng) -> Option<BookFields> {
        let sides = quote.sides()?;
        let bid = Level { price: sides.bid?, size: sides.bid_size? };
        let ask = Level { price: sides.ask?, size: sides.ask_size? };
        Some(BookFields {
            kind: if book.is_some() { BookKind::Delta } else { BookKind::Snapshot },
            bids: self.changes(bid, Direction::Down, book.map(Book::bids), rng),
            asks: self.changes(ask, Direction::Up, book.map(Book::asks), rng),
            ..BookFields::default()
        })
    }

    /// Removals come first, because the last entry of a price counts.
    fn changes(
        &self,
        best: Level,
        direction: Direction,
        old: Option<&BookSide>,
        rng: &mut fastrand::Rng,
    ) -> Vec<Level> {
        let prices = self.prices_behind(best.price.mantissa(), direction);
        let mut kept = Vec::new();
        let mut changes = Vec::new();
        for (rank, Level { price, .. }) in old.into_iter().flat_map(BookSide::levels).enumerate() {
            // The former best price need not be on the grid.
            if rank > 0 && spans(&prices, price.mantissa()) {
                kept.push(price.mantissa());
            } else {
                changes.push(Level { price, size: Decimal::ZERO });
            }
        }
        for (rank, price) in (1..DEPTH).zip(prices) {
            if !spans(&kept, price) || rng.f64() < CHANGE_CHANCE / f64::from(rank) {
                changes.extend(self.level(price, rank, rng));
            }
        }
        changes.push(best);
        changes
    }

    /// The prices of the grid behind the best one, in units of the last digit.
    fn prices_behind(&self, best: u128, direction: Direction) -> Vec<u128> {
        let widest = whole(self.price * 10f64.powi(i32::from(self.scale)) * GRID_SHARE).max(1);
        let step = 10_u128.pow(widest.ilog10());
        let cells = (1..u128::from(DEPTH)).map(|rank| match direction {
            Direction::Down => best.div_ceil(step).saturating_sub(rank),
            Direction::Up => best / step + rank,
        });
        cells.take_while(|cell| *cell > 0).map(|cell| cell * step).collect()
    }

    /// Sizes grow with the distance from the best price, and a few are much larger than their neighbours.
    fn level(&self, price: u128, rank: u32, rng: &mut fastrand::Rng) -> Option<Level> {
        let (usual, scale) = self.size;
        let factor = f64::from(rank).sqrt() * (0.2 + 3.0 * rng.f64() * rng.f64() * rng.f64());
        let size = whole((usual * 10f64.powi(i32::from(scale)) * factor).max(1.0));
        Some(Level { price: Decimal::from_parts(price, self.scale)?, size: Decimal::from_parts(size, scale)? })
    }
}

/// Whether a price is within a list that rises or falls.
fn spans(prices: &[u128], price: u128) -> bool {
    prices
        .first()
        .zip(prices.last())
        .is_some_and(|(&first, &last)| (first.min(last)..=first.max(last)).contains(&price))
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use tickwire_quotes::BookRecord;

    use super::*;
    use crate::simulated::{SimulatedConfig, Simulation};

    #[test]
    fn book_keeps_its_depth_and_begins_with_the_newest_quote() {
        let mut market = Simulation::new(SimulatedConfig::default());
        let mut rng = fastrand::Rng::with_seed(1);
        let mut books = HashMap::<usize, Book>::new();
        for seq in 0..2_000 {
            let (index, tick) = market.next_quote().unwrap();
            let fields =
                market.instruments[index].listing.book_after(&tick.quote, books.get(&index), &mut rng).unwrap();
            let record = BookRecord::new(BookFields { seq: Some(seq), ..fields }).unwrap();
            let book =
                books.entry(index).and_modify(|book| book.apply(&record)).or_insert_with(|| Book::new(&record, 1_000));
            let sides = tick.quote.sides().unwrap();
            for (side, best) in
                [(book.bids(), sides.bid.zip(sides.bid_size)), (book.asks(), sides.ask.zip(sides.ask_size))]
            {
                assert_eq!(side.best().map(|level| (level.price, level.size)), best);
                assert_eq!(side.levels().len(), DEPTH as usize);
            }
        }
    }
}
