//! The bars of a silent symbol in a fraction of their usual memory. Pure.
//!
//! The state of seven series and their newest bars takes kilobytes, even for a single price. While a symbol rests, this
//! state is a short string of bytes. Its packed bars are kept as they are, so waking it does not depend on the length
//! of its history.
//!
//! Each part lists its fields once, in a method `transfer`. The same method writes them and reads them back.

use std::collections::VecDeque;

use tickwire_quotes::Decimal;

use super::{
    AcceptedPeriod, Amount, Bar, Interval, SeriesBar, TradeTotals,
    builder::Bounds,
    packed::PackedBars,
    series::Series,
    symbol::{PerInterval, SymbolBars, SymbolHours},
    timed::{Edges, TimedBar},
};
use crate::varint;

const SECOND_US: i64 = Interval::Second.micros();

/// The codes of the two times that stand for "never".
const SPECIAL_TIMES: [i64; 2] = [i64::MIN, i64::MAX];

/// Enough for a symbol with seven full series.
const STATE_BYTES_USUAL: usize = 4 << 10;

/// The bars of a symbol that rests, and what is known of them without waking it.
#[derive(Debug)]
pub(super) struct RestingBars {
    state: Box<[u8]>,
    lists: Box<[PackedBars]>,
    pub(super) hours: Option<SymbolHours>,
    lengths: PerInterval<u16>,
    pub(super) is_changed: bool,
    pub(super) has_backlog: bool,
    /// Which of [`Loss::ALL`] have happened while the symbol was resting.
    losses: [bool; Loss::ALL.len()],
}

/// A loss that concerns all symbols. A resting one learns of it when it wakes.
#[derive(Debug, Clone, Copy)]
pub(super) enum Loss {
    /// Prices were dropped, so the open bars and the next ones get a gap.
    Prices,
    /// The store may lack the bars that are in memory.
    RecentRows,
    /// It may lack earlier ones too.
    AnyRows,
    /// It lacks the backlog of a pause that has just ended.
    PausedRows,
}

impl Loss {
    const ALL: [Self; 4] = [Self::Prices, Self::RecentRows, Self::AnyRows, Self::PausedRows];

    pub(super) fn apply_to<B: SeriesBar>(self, bars: &mut SymbolBars<B>) {
        match self {
            Self::Prices => bars.mark_gap(),
            Self::RecentRows => bars.saving.not_saved(),
            Self::AnyRows => {
                bars.series().iter_mut().for_each(Series::mark_lost_past);
                bars.saving.not_saved();
            }
            Self::PausedRows => bars.saving.changed(),
        }
    }
}

impl RestingBars {
    /// The bars must be [able to rest](SymbolBars::can_rest).
    pub(super) fn of<B: SeriesBar>(mut bars: SymbolBars<B>) -> Self {
        let lengths = bars.lengths().map(|length| length.try_into().unwrap_or(u16::MAX));
        let mut writer =
            Writer { bytes: Vec::with_capacity(STATE_BYTES_USUAL), lists: Vec::new(), last: Last::default() };
        bars.transfer(&mut writer);

        Self {
            state: writer.bytes.as_slice().into(),
            lists: writer.lists.into(),
            hours: bars.take_hours(),
            lengths,
            is_changed: bars.saving.is_changed,
            has_backlog: bars.saving.has_backlog,
            losses: Default::default(),
        }
    }

    pub(super) fn wake<B: SeriesBar>(self, bounds: &Bounds) -> SymbolBars<B> {
        let mut bars = SymbolBars::new(bounds, self.hours);
        bars.transfer(&mut Reader { bytes: &self.state, lists: self.lists.into_iter(), last: Last::default() });
        Loss::ALL.into_iter().filter(|loss| self.losses[*loss as usize]).for_each(|loss| loss.apply_to(&mut bars));
        bars
    }

    pub(super) fn is_hit_by(&self, loss: Loss) -> bool {
        self.has_backlog || !matches!(loss, Loss::PausedRows)
    }

    pub(super) fn note_loss(&mut self, loss: Loss) {
        self.losses[loss as usize] = true;
        self.is_changed = true;
    }

    /// The number of bars of each interval. Very many count as `usize::MAX`.
    pub(super) fn lengths(&self) -> PerInterval<usize> {
        self.lengths.map(|length| if length == u16::MAX { usize::MAX } else { length.into() })
    }

    /// The allocated memory in bytes.
    pub(super) fn capacity_bytes(&self) -> usize {
        self.state.len() + size_of_val(&*self.lists) + self.lists.iter().map(PackedBars::capacity_bytes).sum::<usize>()
    }
}

/// Writes fields and leaves them as they are, or reads them in the same order.
pub(super) trait Transfer: Sized {
    fn count(&mut self, count: &mut u64);

    fn amount(&mut self, amount: &mut Amount);

    /// Writing takes the bars out of their place.
    fn bars(&mut self, bars: &mut PackedBars);

    fn last(&mut self) -> &mut Last;

    fn flags<const COUNT: usize>(&mut self, flags: [&mut bool; COUNT]) {
        let mut bits = flags.iter().rfold(0, |bits, flag| bits << 1 | u64::from(**flag));
        self.count(&mut bits);
        flags.into_iter().enumerate().for_each(|(place, flag)| *flag = bits >> place & 1 == 1);
    }

    fn small_count(&mut self, count: &mut u32) {
        let mut wide = u64::from(*count);
        self.count(&mut wide);
        *count = wide.try_into().unwrap_or(u32::MAX);
    }

    /// The low bits of a round number are zero, so they come last.
    fn float(&mut self, number: &mut f64) {
        let mut bits = number.to_bits().swap_bytes();
        self.count(&mut bits);
        *number = f64::from_bits(bits.swap_bytes());
    }

    /// The seconds since the last time, and the microseconds beyond them.
    fn time(&mut self, time: &mut i64) {
        let last_second = self.last().second;
        let special = (0..).zip(SPECIAL_TIMES).find(|(_, special)| special == time).map(|(code, _)| code);
        let mut code = special.unwrap_or_else(|| 2 + varint::zigzag(time.div_euclid(SECOND_US) - last_second));
        self.count(&mut code);
        let Some(step) = code.checked_sub(2) else { return *time = SPECIAL_TIMES[usize::from(code == 1)] };

        let mut micros = time.rem_euclid(SECOND_US).cast_unsigned();
        self.count(&mut micros);
        let second = last_second + varint::unzigzag(step);
        self.last().second = second;
        *time = second.wrapping_mul(SECOND_US).wrapping_add(micros.cast_signed());
    }

    /// One byte if it repeats the last price.
    fn price(&mut self, price: &mut Decimal) {
        let last = self.last().price;
        let is_repeated = price.scale() == last.scale() && price.split() == last.split();
        let mut code = if is_repeated { 0 } else { 1 + u64::from(price.scale()) };
        self.count(&mut code);
        let Some(scale) = code.checked_sub(1) else { return *price = last };

        let mut parts = price.split();
        parts.iter_mut().for_each(|part| self.count(part));
        *price = Decimal::join(parts, scale.to_le_bytes()[0]).expect("the parts are those of a decimal");
        self.last().price = *price;
    }

    /// `blank` is overwritten by `transfer` when the value is read.
    fn option<T>(&mut self, option: &mut Option<T>, blank: T, transfer: impl FnOnce(&mut Self, &mut T)) {
        let mut is_some = option.is_some();
        self.flags([&mut is_some]);
        if is_some {
            transfer(self, option.get_or_insert(blank));
        }
    }

    fn optional_time(&mut self, time: &mut Option<i64>) {
        self.option(time, 0, Self::time);
    }

    fn list<T: Clone>(&mut self, items: &mut VecDeque<T>, blank: T, mut transfer: impl FnMut(&mut Self, &mut T)) {
        let mut length = items.len() as u64;
        self.count(&mut length);
        let length = usize::try_from(length).unwrap_or_default();

        items.reserve_exact(length - items.len());
        items.resize(length, blank);
        items.iter_mut().for_each(|item| transfer(self, item));
    }

    fn timed_bar<B: SeriesBar>(&mut self, TimedBar { bar, totals, edges }: &mut TimedBar<B>) {
        let Bar { start, open, high, low, close, count, revision, gap } = bar;
        self.time(start);
        [open, high, low, close].into_iter().for_each(|price| self.price(price));
        self.count(count);
        self.small_count(revision);
        self.flags([gap]);
        self.option(edges, Edges::default(), |io, Edges { first, last }| {
            io.time(first);
            io.time(last);
        });

        if let Some(TradeTotals { volume, turnover, trades, accepted, .. }) = B::trade_totals(totals) {
            let AcceptedPeriod { first, last } = accepted;
            self.amount(volume);
            self.amount(turnover);
            self.count(trades);
            self.time(first);
            self.time(last);
        }
    }
}

/// The values that the next ones are compared with.
pub(super) struct Last {
    second: i64,
    price: Decimal,
}

impl Default for Last {
    fn default() -> Self {
        Self { second: 0, price: Decimal::ZERO }
    }
}

struct Writer {
    bytes: Vec<u8>,
    lists: Vec<PackedBars>,
    last: Last,
}

impl Transfer for Writer {
    #[inline]
    fn count(&mut self, count: &mut u64) {
        varint::write(*count, &mut self.bytes);
    }

    fn amount(&mut self, amount: &mut Amount) {
        self.bytes.push(amount.scale());
        amount.write_varint(0, &mut self.bytes);
    }

    fn bars(&mut self, bars: &mut PackedBars) {
        self.bytes.push((!bars.is_empty()).into());
        if !bars.is_empty() {
            self.lists.push(std::mem::take(bars));
        }
    }

    #[inline]
    fn last(&mut self) -> &mut Last {
        &mut self.last
    }
}

struct Reader<'a> {
    bytes: &'a [u8],
    lists: std::vec::IntoIter<PackedBars>,
    last: Last,
}

impl Transfer for Reader<'_> {
    #[inline]
    fn count(&mut self, count: &mut u64) {
        *count = varint::read(&mut self.bytes);
    }

    fn amount(&mut self, amount: &mut Amount) {
        let read = self.bytes.split_off_first().and_then(|scale| Amount::read_varint(&mut self.bytes, 0, *scale));
        *amount = read.expect("the bytes are those of an amount");
    }

    fn bars(&mut self, bars: &mut PackedBars) {
        if self.bytes.split_off_first() == Some(&1) {
            *bars = self.lists.next().expect("the writer has kept these bars");
        }
    }

    #[inline]
    fn last(&mut self) -> &mut Last {
        &mut self.last
    }
}
