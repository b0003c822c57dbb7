//! The columns of quotes, trades, named fields and bars.

use tickwire_bars::{AnyBar, BarPrice, Interval};
use tickwire_market::{Decimal, LastTrade, NamedFields, Sides, Symbol, Tick, TickKind, TradeAction, TradeTick};

use super::{
    PointTime,
    format::{Column, Row, RowWriter},
};

const SYMBOL: Column = Column("symbol", 1);

/// A quote, a latest value or a trade.
pub(super) struct TickRow<'a> {
    pub(super) tick: &'a Tick,
    /// Tells the ticks of a symbol within one millisecond apart.
    pub(super) serial: u64,
}

impl Row for TickRow<'_> {
    fn write(&self, writer: &mut impl RowWriter) {
        let tick = self.tick;
        writer.label(SYMBOL, tick.symbol.as_str());
        match &tick.kind {
            TickKind::Quote { sides, last } => write_quote(writer, sides.as_ref(), last.as_ref()),
            TickKind::Trade(trade) => write_trade(writer, tick.id.as_deref(), trade),
        }
        if let Some(ts) = tick.ts {
            writer.time(Column("ts", 8), ts);
        }
        writer.text(Column("epoch", 9), tick.stamp.epoch.tag().as_str());
        writer.integer(Column("seq", 10), tick.stamp.seq);
        if let Some(source) = tick.source {
            writer.text(Column("source", 13), source.as_str());
        }
        writer.time(Column("accepted_us", 20), tick.accepted_us);
        writer.integer(Column("epoch_us", 21), tick.stamp.epoch.clock);
        if let Some(mark) = &tick.mark {
            writer.text(Column("publisher", 22), &mark.publisher);
            writer.integer(Column("pseq", 23), mark.pseq);
        }
        if let (Some(id), TickKind::Quote { .. }) = (&tick.id, &tick.kind) {
            writer.text(Column("id", 24), id);
        }
    }

    /// InfluxDB replaces points of equal time, and all quotes of a batch are accepted in the same microsecond.
    fn time_ns(&self) -> i64 {
        point_time(self.tick.accepted_us, self.serial)
    }
}

/// A point of the line protocol whose time and `key` are the same for all duplicates of its tick.
pub(super) struct KeyedRow<'a>(pub(super) &'a Tick);

impl KeyedRow<'_> {
    /// The tables of docs/analytics.md compute the same key.
    fn key(&self) -> String {
        match self.0 {
            Tick { id: Some(id), .. } => id.to_string(),
            Tick { mark: Some(mark), .. } => format!("{}/{}", mark.publisher, mark.pseq),
            Tick { stamp, .. } => format!("{}/{}", stamp.epoch.clock, stamp.seq),
        }
    }
}

impl Row for KeyedRow<'_> {
    fn write(&self, writer: &mut impl RowWriter) {
        TickRow { tick: self.0, serial: 0 }.write(writer);
        writer.text(Column("key", 25), &self.key());
    }

    /// The nanoseconds come from the key. Most keys end in a number that counts up, and no two of those get the same
    /// time.
    fn time_ns(&self) -> i64 {
        /// The largest prime below a million. `pseq` grows in steps of a power of two.
        const PLACES: u64 = 999_983;
        let key = self.key();
        let (name, digits) = key.split_at(key.trim_end_matches(|it: char| it.is_ascii_digit()).len());
        let mut checksum = flate2::Crc::new();
        checksum.update(name.as_bytes());
        // A late repeat of a trade must not replace its correction.
        if let TickKind::Trade(trade) = &self.0.kind
            && trade.action != TradeAction::New
        {
            checksum.update(trade.action.as_str().as_bytes());
        }
        let number = digits.bytes().fold(0, |number, digit| (10 * number + u64::from(digit - b'0')) % PLACES);
        point_time(self.0.ts.unwrap_or(self.0.accepted_us), (u64::from(checksum.sum()) + number) % PLACES)
    }
}

/// A value of a named field.
pub(super) struct FieldRow<'a> {
    pub(super) tick: &'a Tick,
    pub(super) field: NamedFields,
    pub(super) time: PointTime,
    pub(super) serial: u64,
}

impl Row for FieldRow<'_> {
    fn write(&self, writer: &mut impl RowWriter) {
        writer.label(SYMBOL, self.tick.symbol.as_str());
        for (name, value) in self.field.iter() {
            writer.label(Column("field", 2), name);
            if let Some(value) = value {
                writer.number(Column("value", 3), |out| out.extend_from_slice(value.to_string().as_bytes()));
            }
        }
        if let Some(ts) = self.tick.ts {
            writer.time(Column("ts", 8), ts);
        }
        writer.time(Column("accepted_us", 20), self.tick.accepted_us);
    }

    /// With the publisher's time, a repeated value replaces its point.
    fn time_ns(&self) -> i64 {
        match self.tick.ts {
            Some(ts) if self.time == PointTime::Published => ts.saturating_mul(1_000),
            _ => point_time(self.tick.accepted_us, self.serial),
        }
    }
}

/// The millisecond of a time, with a number in its nanoseconds.
fn point_time(unix_us: i64, serial: u64) -> i64 {
    (unix_us / 1_000).saturating_mul(1_000_000).saturating_add((serial % 1_000_000).cast_signed())
}

fn write_quote(writer: &mut impl RowWriter, sides: Option<&Sides>, last: Option<&LastTrade>) {
    if let Some(sides) = sides {
        // Sizes of zero distinguish a quote that clears the bid and the ask from one that leaves them unchanged.
        // Publishers write it in the same way.
        let empty = (*sides == Sides::default()).then_some(Decimal::ZERO);
        writer.decimal(Column("bid", 2), sides.bid);
        writer.decimal(Column("ask", 3), sides.ask);
        writer.decimal(Column("bid_size", 4), sides.bid_size.or(empty));
        writer.decimal(Column("ask_size", 5), sides.ask_size.or(empty));
    }
    if let Some(last) = last {
        writer.decimal(Column("last", 6), Some(last.price));
        writer.decimal(Column("last_size", 7), last.size);
    }
}

fn write_trade(writer: &mut impl RowWriter, id: Option<&str>, trade: &TradeTick) {
    if let Some(id) = id {
        writer.text(Column("trade", 2), id);
    }
    writer.decimal(Column("price", 3), Some(trade.price));
    writer.decimal(Column("size", 4), trade.size);
    if let Some(side) = trade.side {
        writer.text(Column("side", 5), side.as_str());
    }
    writer.text(Column("effect", 6), trade.effect.as_str());
    writer.text(Column("action", 7), trade.action.as_str());
}

/// A bar of either series.
pub(super) struct BarRow<'a> {
    pub(super) symbol: &'a Symbol,
    pub(super) interval: Interval,
    pub(super) bar: &'a AnyBar,
    /// When the bar was read.
    pub(super) as_of_us: i64,
}

impl Row for BarRow<'_> {
    fn write(&self, writer: &mut impl RowWriter) {
        let AnyBar { bar, totals } = self.bar;
        let series = if totals.is_some() { BarPrice::Trade } else { BarPrice::Mid };
        writer.label(SYMBOL, self.symbol.as_str());
        writer.label(Column("interval", 2), self.interval.name());
        writer.label(Column("series", 3), series.name());
        writer.time(Column("start", 4), bar.start);
        writer.decimal(Column("open", 5), Some(bar.open));
        writer.decimal(Column("high", 6), Some(bar.high));
        writer.decimal(Column("low", 7), Some(bar.low));
        writer.decimal(Column("close", 8), Some(bar.close));
        writer.integer(Column("count", 9), bar.count);
        writer.integer(Column("revision", 10), bar.revision.into());
        writer.flag(Column("gap", 11), bar.gap);
        if let Some(totals) = totals {
            writer.amount(Column("volume", 12), totals.volume);
            if let Some(turnover) = totals.known_turnover() {
                writer.amount(Column("turnover", 13), turnover);
            }
            writer.integer(Column("trades", 14), totals.trades);
        }
        writer.time(Column("as_of_us", 15), self.as_of_us);
    }

    fn time_ns(&self) -> i64 {
        self.bar.bar.start.saturating_mul(1_000)
    }
}

#[cfg(test)]
mod tests;
