//! Ticks as the bytes of a block: columns of differences, compressed with zstd. Pure.
//!
//! A block needs no other block, so damage costs only its own ticks. A *series* is the quotes or the trades of one
//! symbol. Series and publishers are numbered in the order of their first tick, which has their name.

use std::fmt;

use hashbrown::HashMap;
use tickwire_market::{
    Auction, Decimal, LastTrade, PublisherMark, Sides, Source, Symbol, Tick, TickKind, TradeAction, TradeEffect,
    TradeSide, TradeTick,
};
use tickwire_pubsub::{Epoch, Stamp};
pub use tickwire_store::segments::Block;

use super::columns::{Column, ColumnsReader, ColumnsWriter, NUMBERS, Number, Prediction};

/// The most ticks in a block. Decoded, they take 2 MiB.
pub const TICKS_MAX: usize = 8192;

/// No tick takes more than 1 KiB, even with the longest names and numbers.
const PLAIN_BYTES_MAX: usize = TICKS_MAX << 10;

/// The fastest level that still uses entropy coding.
const ZSTD_LEVEL: i32 = 1;

const IS_TRADE: u8 = 1;
const HAS_SIDES: u8 = 1 << 1;
const HAS_LAST: u8 = 1 << 2;
const HAS_TS: u8 = 1 << 3;
const HAS_ID: u8 = 1 << 4;
const HAS_MARK: u8 = 1 << 5;
const IS_SIMULATED: u8 = 1 << 6;
const HAS_NEW_EPOCH: u8 = 1 << 7;

/// The index of each value is stored, in two bits.
const SIDES: [Option<TradeSide>; 3] = [None, Some(TradeSide::Buy), Some(TradeSide::Sell)];
const EFFECTS: [TradeEffect; 3] = [TradeEffect::All, TradeEffect::Volume, TradeEffect::None];
const ACTIONS: [TradeAction; 3] = [TradeAction::New, TradeAction::Correct, TradeAction::Cancel];
const AUCTIONS: [Option<Auction>; 3] = [None, Some(Auction::Open), Some(Auction::Close)];

/// The last values of a series.
#[derive(Debug, Default)]
struct Series {
    stamp: Stamp,
    ts: u64,
    numbers: [Option<Decimal>; NUMBERS],
}

impl Series {
    /// An ask is close to its bid, and other prices are close to their previous value. Sizes jump, but often repeat.
    fn predict(&self, number: Number) -> Prediction {
        let previous = self.numbers[number as usize];
        let base = match number {
            Number::Bid | Number::Last => previous,
            Number::Ask => self.numbers[Number::Bid as usize].or(previous),
            Number::BidSize | Number::AskSize | Number::LastSize => None,
        };
        Prediction { previous, base }
    }

    fn write(&mut self, columns: &mut ColumnsWriter, number: Number, value: Option<Decimal>) {
        columns.number(number, self.predict(number), value);
        self.numbers[number as usize] = value;
    }

    fn read(&mut self, columns: &mut ColumnsReader<'_>, number: Number) -> Option<Option<Decimal>> {
        let value = columns.number(number, self.predict(number))?;
        self.numbers[number as usize] = value;
        Some(value)
    }
}

/// The last values of a block, whatever their series was.
#[derive(Debug, Default)]
struct Previous {
    epoch: Epoch,
    accepted_us: u64,
    ts: u64,
    series: Vec<Series>,
    pseqs: Vec<u64>,
}

impl Previous {
    fn add_series(&mut self) {
        self.series.push(Series { ts: self.ts, ..Series::default() });
    }
}

/// Encodes blocks. It keeps only its buffers between them.
#[derive(Default)]
pub struct BlockEncoder {
    columns: ColumnsWriter,
    plain: Vec<u8>,
    zstd: zstd::bulk::Compressor<'static>,
}

impl BlockEncoder {
    /// Encodes ticks.
    ///
    /// # Panics
    /// If there are more than [`TICKS_MAX`].
    pub fn encode(&mut self, ticks: &[Tick]) -> Block {
        assert!(ticks.len() <= TICKS_MAX, "too many ticks for a block");
        let mut encoding = Encoding {
            columns: &mut self.columns,
            previous: Previous::default(),
            series: HashMap::new(),
            publishers: HashMap::new(),
        };
        ticks.iter().for_each(|tick| encoding.tick(tick));
        for (index, tick) in ticks.iter().enumerate() {
            if let TickKind::Trade(TradeTick { auction: auction @ Some(_), .. }) = tick.kind {
                encoding.columns.length(Column::Auctions, index);
                encoding.columns.byte(Column::Auctions, code(AUCTIONS, auction));
            }
        }

        self.plain.clear();
        encoding.columns.finish(&mut self.plain);
        let payload = self.zstd.set_compression_level(ZSTD_LEVEL).and_then(|()| self.zstd.compress(&self.plain));
        let mut payload = payload.expect("the level is valid, and the buffer fits any input");
        payload.shrink_to_fit();
        Block { records: ticks.len().try_into().expect("checked above"), payload }
    }
}

impl fmt::Debug for BlockEncoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BlockEncoder")
    }
}

struct Encoding<'a> {
    columns: &'a mut ColumnsWriter,
    previous: Previous,
    series: HashMap<(&'a str, bool), usize>,
    publishers: HashMap<&'a str, usize>,
}

impl<'a> Encoding<'a> {
    fn tick(&mut self, tick: &'a Tick) {
        let Self { columns, previous, .. } = self;
        let is_trade = matches!(tick.kind, TickKind::Trade(_));
        let index = *self.series.entry((tick.symbol.as_str(), is_trade)).or_insert(previous.series.len());
        columns.length(Column::Series, previous.series.len() - index);
        if index == previous.series.len() {
            columns.text(Column::Names, tick.symbol.as_str());
            previous.add_series();
        }
        let series = &mut previous.series[index];
        let epoch = tick.stamp.epoch;
        let has_new_epoch = std::mem::replace(&mut series.stamp.epoch, epoch) != epoch;
        columns.byte(Column::Flags, flags(tick, has_new_epoch));
        if has_new_epoch {
            columns.step(Column::Epochs, &mut previous.epoch.clock, epoch.clock);
            columns.step(Column::Epochs, &mut previous.epoch.incarnation, epoch.incarnation);
            columns.step(Column::Epochs, &mut previous.epoch.node, epoch.node);
        }
        columns.step(Column::Seqs, &mut series.stamp.seq, tick.stamp.seq);
        columns.step(Column::Accepted, &mut previous.accepted_us, tick.accepted_us.cast_unsigned());
        if let Some(ts) = tick.ts {
            columns.step(Column::Times, &mut series.ts, ts.cast_unsigned());
            previous.ts = series.ts;
        }
        write_kind(columns, series, tick.kind);
        if let Some(id) = &tick.id {
            columns.text(Column::Ids, id);
        }
        if let Some(mark) = &tick.mark {
            self.mark(mark);
        }
    }

    fn mark(&mut self, mark: &'a PublisherMark) {
        let pseqs = &mut self.previous.pseqs;
        let index = *self.publishers.entry(mark.publisher.as_str()).or_insert(pseqs.len());
        self.columns.length(Column::Publishers, pseqs.len() - index);
        if index == pseqs.len() {
            self.columns.text(Column::Names, &mark.publisher);
            pseqs.push(0);
        }
        self.columns.step(Column::Pseqs, &mut pseqs[index], mark.pseq);
    }
}

fn flags(tick: &Tick, has_new_epoch: bool) -> u8 {
    let flag = |flag: u8, is_set: bool| if is_set { flag } else { 0 };
    let kind = match &tick.kind {
        TickKind::Quote { sides, last } => flag(HAS_SIDES, sides.is_some()) | flag(HAS_LAST, last.is_some()),
        TickKind::Trade(_) => IS_TRADE,
    };
    let source = match tick.source {
        Some(Source::Simulated) => IS_SIMULATED,
        None => 0,
    };
    let marks = flag(HAS_ID, tick.id.is_some()) | flag(HAS_MARK, tick.mark.is_some());
    kind | source | marks | flag(HAS_TS, tick.ts.is_some()) | flag(HAS_NEW_EPOCH, has_new_epoch)
}

fn write_kind(columns: &mut ColumnsWriter, series: &mut Series, kind: TickKind) {
    let last = match kind {
        TickKind::Quote { sides, last } => {
            if let Some(Sides { bid, ask, bid_size, ask_size }) = sides {
                series.write(columns, Number::Bid, bid);
                series.write(columns, Number::Ask, ask);
                series.write(columns, Number::BidSize, bid_size);
                series.write(columns, Number::AskSize, ask_size);
            }
            last
        }
        TickKind::Trade(TradeTick { price, size, side, effect, action, .. }) => {
            columns.byte(Column::Terms, code(SIDES, side) | code(EFFECTS, effect) << 2 | code(ACTIONS, action) << 4);
            Some(LastTrade { price, size })
        }
    };
    if let Some(LastTrade { price, size }) = last {
        series.write(columns, Number::Last, Some(price));
        series.write(columns, Number::LastSize, size);
    }
}

fn code<T: PartialEq>(values: [T; 3], value: T) -> u8 {
    (0..).zip(values).find(|(_, known)| *known == value).expect("the tables have all values").0
}

/// The ticks of a block. `None` if its bytes are invalid.
#[must_use]
pub fn decode(block: &Block) -> Option<Vec<Tick>> {
    let count = usize::try_from(block.records).ok().filter(|count| *count <= TICKS_MAX)?;
    let plain_bytes = zstd::zstd_safe::get_frame_content_size(&block.payload).ok()??;
    let plain_bytes = usize::try_from(plain_bytes).ok().filter(|bytes| *bytes <= PLAIN_BYTES_MAX)?;
    let plain = zstd::bulk::decompress(&block.payload, plain_bytes).ok()?;
    let mut decoding = Decoding {
        columns: ColumnsReader::new(&plain)?,
        previous: Previous::default(),
        symbols: Vec::new(),
        publishers: Vec::new(),
    };
    let mut ticks = Vec::with_capacity(count);
    for _ in 0..count {
        ticks.push(decoding.tick()?);
    }
    while let Some(index) = decoding.columns.length(Column::Auctions) {
        let auction = AUCTIONS.get(usize::from(decoding.columns.byte(Column::Auctions)?));
        if let Some(Tick { kind: TickKind::Trade(trade), .. }) = ticks.get_mut(index) {
            trade.auction = auction.copied().flatten();
        }
    }
    Some(ticks)
}

struct Decoding<'a> {
    columns: ColumnsReader<'a>,
    previous: Previous,
    symbols: Vec<Symbol>,
    publishers: Vec<smol_str::SmolStr>,
}

impl Decoding<'_> {
    fn tick(&mut self) -> Option<Tick> {
        let Self { columns, previous, symbols, .. } = self;
        let index = symbols.len().checked_sub(columns.length(Column::Series)?)?;
        if index == symbols.len() {
            symbols.push(Symbol::new(columns.text(Column::Names)?).ok()?);
            previous.add_series();
        }
        let series = &mut previous.series[index];
        let flags = columns.byte(Column::Flags)?;
        if flags & HAS_NEW_EPOCH != 0 {
            columns.step(Column::Epochs, &mut previous.epoch.clock)?;
            columns.step(Column::Epochs, &mut previous.epoch.incarnation)?;
            columns.step(Column::Epochs, &mut previous.epoch.node)?;
            series.stamp.epoch = previous.epoch;
        }
        columns.step(Column::Seqs, &mut series.stamp.seq)?;
        let accepted_us = columns.step(Column::Accepted, &mut previous.accepted_us)?.cast_signed();
        if flags & HAS_TS != 0 {
            previous.ts = columns.step(Column::Times, &mut series.ts)?;
        }
        Some(Tick {
            symbol: symbols[index].clone(),
            stamp: series.stamp,
            accepted_us,
            ts: (flags & HAS_TS != 0).then_some(series.ts.cast_signed()),
            source: (flags & IS_SIMULATED != 0).then_some(Source::Simulated),
            kind: read_kind(columns, series, flags)?,
            id: if flags & HAS_ID == 0 { None } else { Some(columns.text(Column::Ids)?.into()) },
            mark: if flags & HAS_MARK == 0 { None } else { Some(self.mark()?) },
        })
    }

    fn mark(&mut self) -> Option<PublisherMark> {
        let index = self.publishers.len().checked_sub(self.columns.length(Column::Publishers)?)?;
        if index == self.publishers.len() {
            self.publishers.push(self.columns.text(Column::Names)?.into());
            self.previous.pseqs.push(0);
        }
        let pseq = self.columns.step(Column::Pseqs, &mut self.previous.pseqs[index])?;
        Some(PublisherMark { publisher: self.publishers[index].clone(), pseq })
    }
}

fn read_kind(columns: &mut ColumnsReader<'_>, series: &mut Series, flags: u8) -> Option<TickKind> {
    if flags & IS_TRADE != 0 {
        let terms = usize::from(columns.byte(Column::Terms)?);
        let LastTrade { price, size } = read_last(columns, series)?;
        let side = *SIDES.get(terms & 3)?;
        let effect = *EFFECTS.get(terms >> 2 & 3)?;
        let action = *ACTIONS.get(terms >> 4)?;
        return Some(TickKind::Trade(TradeTick { price, size, side, effect, action, auction: None }));
    }
    let sides = if flags & HAS_SIDES == 0 { None } else { Some(read_sides(columns, series)?) };
    let last = if flags & HAS_LAST == 0 { None } else { Some(read_last(columns, series)?) };
    Some(TickKind::Quote { sides, last })
}

fn read_sides(columns: &mut ColumnsReader<'_>, series: &mut Series) -> Option<Sides> {
    Some(Sides {
        bid: series.read(columns, Number::Bid)?,
        ask: series.read(columns, Number::Ask)?,
        bid_size: series.read(columns, Number::BidSize)?,
        ask_size: series.read(columns, Number::AskSize)?,
    })
}

fn read_last(columns: &mut ColumnsReader<'_>, series: &mut Series) -> Option<LastTrade> {
    Some(LastTrade { price: series.read(columns, Number::Last)??, size: series.read(columns, Number::LastSize)? })
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, option, prelude::*, sample::select};

    use super::{super::fixtures::quote_tick, *};

    fn decimal() -> impl Strategy<Value = Decimal> {
        let mantissa = prop_oneof![0..3_u128, (0..999_u128).prop_map(|it| it * 1_000), 0..10_u128.pow(36)];
        (mantissa, 0..=Decimal::DIGITS_MAX).prop_map(|(mantissa, scale)| {
            Decimal::from_parts(mantissa % 10_u128.pow(18 + u32::from(scale)), scale).unwrap()
        })
    }

    fn kind() -> impl Strategy<Value = TickKind> {
        let sides = proptest::array::uniform4(option::of(decimal())).prop_map(|[bid, ask, bid_size, ask_size]| Sides {
            bid,
            ask,
            bid_size,
            ask_size,
        });
        let last = || (decimal(), option::of(decimal())).prop_map(|(price, size)| LastTrade { price, size });
        let quote = (option::of(sides), option::of(last())).prop_map(|(sides, last)| TickKind::Quote { sides, last });
        let trade = (last(), select(&SIDES[..]), select(&EFFECTS[..]), select(&ACTIONS[..])).prop_map(
            |(LastTrade { price, size }, side, effect, action)| {
                TickKind::Trade(TradeTick { price, size, side, effect, action, auction: None })
            },
        );
        prop_oneof![quote, trade]
    }

    fn tick() -> impl Strategy<Value = Tick> {
        let stamp = proptest::array::uniform4(prop_oneof![0..2_u64, any::<u64>()])
            .prop_map(|[clock, incarnation, node, seq]| Stamp { epoch: Epoch { clock, incarnation, node }, seq });
        let text = || select(&["a", "é\"\n", "a name that is too long to be stored inline"][..]).prop_map(Into::into);
        let mark = (text(), any::<u64>()).prop_map(|(publisher, pseq)| PublisherMark { publisher, pseq });
        let symbol = select(&["A", "B", "ES=F"][..]).prop_map(|name| Symbol::new(name).unwrap());
        let source = option::of(Just(Source::Simulated));
        (symbol, stamp, any::<i64>(), any::<Option<i64>>(), option::of(text()), option::of(mark), source, kind())
            .prop_map(|(symbol, stamp, accepted_us, ts, id, mark, source, kind)| Tick {
                symbol,
                stamp,
                accepted_us,
                ts,
                id,
                mark,
                source,
                kind,
            })
    }

    proptest! {
        /// `Debug` also shows the zeros at the end of a number, which `==` ignores.
        #[test]
        fn block_keeps_every_field_and_digit(ticks in vec(tick(), 0..30)) {
            let decoded = decode(&BlockEncoder::default().encode(&ticks)).unwrap();
            prop_assert_eq!(format!("{decoded:?}"), format!("{ticks:?}"));
            prop_assert_eq!(decoded, ticks);
        }

        #[test]
        fn changed_columns_give_all_ticks_or_none(ticks in vec(tick(), 1..8), place: usize, byte: u8) {
            let mut encoder = BlockEncoder::default();
            let records = encoder.encode(&ticks).records;
            let place = place % encoder.plain.len();
            encoder.plain[place] = byte;
            let payload = zstd::bulk::compress(&encoder.plain, 1).unwrap();
            let decoded = decode(&Block { records, payload });
            prop_assert!(decoded.is_none_or(|decoded| decoded.len() == ticks.len()));
        }
    }

    #[test]
    fn column_of_a_later_format_is_ignored() {
        let trade = TradeTick {
            price: Decimal::ZERO,
            size: None,
            side: None,
            effect: TradeEffect::All,
            action: TradeAction::New,
            auction: Some(Auction::Close),
        };
        let ticks = [quote_tick("A", 1), Tick { kind: TickKind::Trade(trade), ..quote_tick("A", 2) }];
        let mut encoder = BlockEncoder::default();
        encoder.encode(&ticks);
        let mut plain = encoder.plain;
        plain[0] += 1;
        plain.insert(plain[0].into(), 3);
        plain.extend_from_slice(b"new");
        let payload = zstd::bulk::compress(&plain, 1).unwrap();
        assert_eq!(decode(&Block { records: 2, payload }).unwrap(), ticks);
    }
}
