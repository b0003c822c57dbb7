//! The figures that a publisher has stated for a trading day. Later prices and trades continue them.

use tickwire_bars::Amount;
use tickwire_quotes::DayFigure;

use super::{Addition, StatedAt};
use crate::Decimal;

/// The current day, and the next one whose figures arrive before its open.
const DAYS_MAX: usize = 2;

/// In the order of their days.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct StatedDays(pub(super) Vec<StatedDay>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct StatedDay {
    pub(super) start: i64,
    /// In the order of [`DayFigure::ALL`].
    pub(super) figures: [Option<Figure>; DayFigure::ALL.len()],
    /// The stated extremes with all later prices. `None` after such a price was cancelled.
    pub(super) high: Option<Decimal>,
    pub(super) low: Option<Decimal>,
    /// The stated volume with all later trades.
    pub(super) volume: Amount,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Figure {
    /// `None` if it was withdrawn.
    pub(super) value: Option<Decimal>,
    pub(super) at: StatedAt,
}

impl StatedDays {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn of(&self, day: i64) -> Option<&StatedDay> {
        self.0.iter().find(|stated| stated.start == day)
    }

    fn of_mut(&mut self, day: i64) -> Option<&mut StatedDay> {
        self.0.iter_mut().find(|stated| stated.start == day)
    }

    /// `later` has the trades that have arrived before the statement although they follow it. The error has the time of
    /// a later statement.
    pub(super) fn set(&mut self, day: i64, figure: DayFigure, new: Figure, later: &[Addition]) -> Result<(), i64> {
        if self.of(day).is_none() {
            self.insert(StatedDay {
                start: day,
                figures: Default::default(),
                high: None,
                low: None,
                volume: Amount::ZERO,
            });
        }
        let all = self.0.iter().flat_map(|stated| stated.figures).flatten();
        let newest_us = all.map(|known| known.at.ts.unwrap_or(known.at.accepted_us)).max().unwrap_or_default();
        let stated = self.of_mut(day).ok_or(newest_us)?;

        let place = &mut stated.figures[figure as usize];
        place.map_or(Ok(()), |known| known.at.check_successor(new.at))?;
        *place = Some(new);

        stated.restart(figure);
        later.iter().filter(|trade| trade.day == day).for_each(|trade| stated.continue_with(figure, trade));
        Ok(())
    }

    /// Forgets the mid prices that have continued the range of a day, because it has got its first trade.
    pub(super) fn begin_trades(&mut self, day: i64) {
        if let Some(stated) = self.of_mut(day) {
            stated.restart(DayFigure::High);
            stated.restart(DayFigure::Low);
        }
    }

    fn insert(&mut self, day: StatedDay) {
        self.0.reserve_exact(1);
        self.0.push(day);
        self.0.sort_by_key(|stated| stated.start);
        self.0.drain(..self.0.len().saturating_sub(DAYS_MAX));
    }

    pub(super) fn add(&mut self, new: &Addition) {
        let Some(stated) = self.of_mut(new.day) else { return };
        for figure in [DayFigure::High, DayFigure::Low, DayFigure::Volume] {
            if stated.precedes(figure, new) {
                stated.continue_with(figure, new);
            }
        }
    }

    pub(super) fn remove(&mut self, old: &Addition) {
        let Some(stated) = self.of_mut(old.day) else { return };
        if stated.value(DayFigure::High) != Some(old.price) {
            stated.high.take_if(|high| *high == old.price);
        }
        if stated.value(DayFigure::Low) != Some(old.price) {
            stated.low.take_if(|low| *low == old.price);
        }
        if let Some(trade) = old.trade {
            // A volume that is smaller than the trade was stated without it.
            stated.volume = stated.volume.checked_sub(trade.size.into()).unwrap_or(stated.volume);
        }
    }

    /// Takes the later statement of each figure. `is_other_later` decides whose later prices count if both have the
    /// same one.
    pub(super) fn merge(&mut self, other: Self, is_other_later: bool) {
        for day in other.0 {
            let Some(own) = self.of_mut(day.start) else {
                self.insert(day);
                continue;
            };
            for figure in DayFigure::ALL {
                let is_later = match (own.figures[figure as usize], day.figures[figure as usize]) {
                    (Some(own), Some(other)) => other.at.is_after(own.at) || (other == own && is_other_later),
                    (own, _) => own.is_none(),
                };
                if is_later {
                    own.take(figure, &day);
                }
            }
        }
    }
}

impl StatedDay {
    /// The figure as it was stated.
    pub(super) fn value(&self, figure: DayFigure) -> Option<Decimal> {
        self.figures[figure as usize]?.value
    }

    /// Whether a figure was stated at this time or later.
    pub(super) fn is_stated_since(&self, figure: DayFigure, since_us: i64) -> bool {
        self.figures[figure as usize].is_some_and(|it| it.value.is_some() && it.at.accepted_us >= since_us)
    }

    /// Whether a figure does not include a price or trade yet. Feeds send both on different channels, in any order.
    fn precedes(&self, figure: DayFigure, new: &Addition) -> bool {
        self.figures[figure as usize].is_some_and(|it| !new.is_timed || it.at.ts < Some(new.ts))
    }

    /// Returns a figure to its stated value.
    fn restart(&mut self, figure: DayFigure) {
        let value = self.value(figure);
        match figure {
            DayFigure::High => self.high = value,
            DayFigure::Low => self.low = value,
            DayFigure::Volume => self.volume = value.map_or(Amount::ZERO, Amount::from),
            DayFigure::PreviousClose | DayFigure::Open => {}
        }
    }

    fn continue_with(&mut self, figure: DayFigure, new: &Addition) {
        match (figure, new.trade) {
            (DayFigure::High, _) if new.sets_price() => self.high = self.high.map(|high| high.max(new.price)),
            (DayFigure::Low, _) if new.sets_price() => self.low = self.low.map(|low| low.min(new.price)),
            (DayFigure::Volume, Some(trade)) => self.volume = self.volume + trade.size.into(),
            _ => {}
        }
    }

    fn take(&mut self, figure: DayFigure, other: &Self) {
        self.figures[figure as usize] = other.figures[figure as usize];
        match figure {
            DayFigure::High => self.high = other.high,
            DayFigure::Low => self.low = other.low,
            DayFigure::Volume => self.volume = other.volume,
            DayFigure::PreviousClose | DayFigure::Open => {}
        }
    }
}
