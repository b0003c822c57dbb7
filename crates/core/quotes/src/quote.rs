//! Quotes and the other *records* that publishers send. Each has a [kind](RecordKind) and an [origin](RecordOrigin).

pub(crate) mod computed;
pub(crate) mod label_wire;
mod signs;

use std::sync::Arc;

use smol_str::{SmolStr, format_smolstr};
use tickwire_pubsub::TraceContext;

use self::computed::ComputedTerms;
use crate::{
    Decimal, Field, Rejection, Symbol, TradeAction, TradeTerms,
    book::record::BookRecord,
    halt::TradingStatus,
    named::NamedFields,
    recency::{Notice, Recency},
};

const TRADE_WITHOUT_PRICE: &str = "a trade needs its price in last";

/// What a record says. A quote, a trade or a book record can also halt or resume trading, and a quote, a trade or a
/// halt can also have named fields.
#[derive(Debug, Clone, Copy)]
pub enum RecordKind<'a> {
    /// New prices: bid and ask, the last price, or both.
    Quote,
    /// New prices that a node has computed from other symbols.
    Computed(&'a ComputedTerms),
    /// A trade, or its correction or cancellation. It can bring bid and ask.
    Trade(TradeTerms),
    /// A snapshot or a change of the order book.
    Book(&'a BookRecord),
    /// A statement about whether the current value still holds.
    Notice(&'a Notice),
    /// A halt or a resumption without any prices.
    Status(&'a TradingStatus),
    /// Named fields without any prices.
    Fields(&'a NamedFields),
    /// The encoded state of an original, which replaces that of its delayed copy.
    Checkpoint(&'a [u8]),
}

/// Where a record comes from. The market sets this, and nothing that a client sends has an influence on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordOrigin {
    /// A publisher, the feed of a venue or of a file, or a script.
    Client,
    /// Custom code. Its own functions do not get the record, so no loop can start.
    CustomCode,
    /// A partition of a message broker. Its records can be old, and arrive again after a crash.
    Partition,
    /// A tick log that repeats a symbol as its delayed copy.
    Copy,
}

/// Bid and ask. A quote replaces both together, and a missing side becomes empty. So a quote with only a `bid` makes a
/// one-sided market. Both sides are empty if the publisher has written that there are no orders.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Sides {
    /// The best bid.
    pub bid: Option<Decimal>,
    /// The best ask.
    pub ask: Option<Decimal>,
    /// The size at the bid, if there is a bid.
    pub bid_size: Option<Decimal>,
    /// The size at the ask, if there is an ask.
    pub ask_size: Option<Decimal>,
}

/// The last trade. A quote replaces price and size together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastTrade {
    /// The price.
    pub price: Decimal,
    /// The size.
    pub size: Option<Decimal>,
}

/// A source of quotes that clients must be told about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Source {
    /// The simulated feed.
    Simulated,
}

impl Source {
    /// Its name in payloads.
    #[inline]
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Simulated => "simulated",
        }
    }

    /// The source with this name.
    #[inline]
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        (name == Self::Simulated.as_str()).then_some(Self::Simulated)
    }
}

/// The position of a quote in its publisher's stream. A quote is a duplicate if the same publisher already sent the
/// same or a higher number for the symbol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublisherMark {
    /// The publisher's name, 1 to [`Quote::MARK_BYTES_MAX`] bytes.
    pub publisher: SmolStr,
    /// Increases with each quote of the publisher. Gaps are allowed.
    pub pseq: u64,
}

/// The fields of a quote before validation.
#[derive(Debug, Clone)]
pub struct QuoteFields {
    /// The instrument.
    pub symbol: Symbol,
    /// The best bid.
    pub bid: Option<Decimal>,
    /// The best ask.
    pub ask: Option<Decimal>,
    /// The size at the bid.
    pub bid_size: Option<Decimal>,
    /// The size at the ask.
    pub ask_size: Option<Decimal>,
    /// The price of the last trade.
    pub last: Option<Decimal>,
    /// The size of the last trade.
    pub last_size: Option<Decimal>,
    /// The publisher's time in microseconds since the Unix epoch.
    pub ts: Option<i64>,
    /// Makes retries safe: a second quote of the symbol with the same `id` changes nothing.
    pub id: Option<SmolStr>,
    /// Makes retries safe with the publisher's own sequence numbers.
    pub mark: Option<PublisherMark>,
    /// The source, if clients must be told about it.
    pub source: Option<Source>,
}

impl QuoteFields {
    /// Creates a quote of a symbol without any values.
    #[must_use]
    pub fn new(symbol: Symbol) -> Self {
        Self {
            symbol,
            bid: None,
            ask: None,
            bid_size: None,
            ask_size: None,
            last: None,
            last_size: None,
            ts: None,
            id: None,
            mark: None,
            source: None,
        }
    }

    /// The number in this field.
    pub fn number_mut(&mut self, field: Field) -> &mut Option<Decimal> {
        match field {
            Field::Bid => &mut self.bid,
            Field::Ask => &mut self.ask,
            Field::BidSize => &mut self.bid_size,
            Field::AskSize => &mut self.ask_size,
            Field::Last => &mut self.last,
            Field::LastSize => &mut self.last_size,
        }
    }

    /// The number in this field.
    #[must_use]
    pub fn number(&self, field: Field) -> Option<Decimal> {
        match field {
            Field::Bid => self.bid,
            Field::Ask => self.ask,
            Field::BidSize => self.bid_size,
            Field::AskSize => self.ask_size,
            Field::Last => self.last,
            Field::LastSize => self.last_size,
        }
    }
}

/// A valid quote. It replaces bid and ask, the last trade or both. Its prices are positive unless the symbol is in
/// `market.signed`, and each size has a price.
///
/// A [trade](Self::new_trade) is such a record too, so that the quotes and the trades of a batch keep their order. So
/// is a record of an order book or of a trading halt, which has neither sides nor a last trade.
#[derive(Debug, Clone)]
pub struct Quote {
    symbol: Symbol,
    sides: Option<Sides>,
    last: Option<LastTrade>,
    ts: Option<i64>,
    id: Option<SmolStr>,
    mark: Option<PublisherMark>,
    source: Option<Source>,
    trade: Option<TradeTerms>,
    origin: RecordOrigin,
    extras: Option<Arc<Extras>>,
}

/// What few records have. The others pay one pointer for it.
#[derive(Debug, Clone, Default)]
struct Extras {
    /// The request that has published the record, if that belongs to a trace.
    trace: Option<TraceContext>,
    book: Option<BookRecord>,
    notice: Option<Notice>,
    computed: Option<ComputedTerms>,
    recency: Recency,
    status: Option<TradingStatus>,
    named: Option<NamedFields>,
    checkpoint: Option<Arc<[u8]>>,
    /// When the original of an overdue trade of a copy was accepted.
    original_us: Option<i64>,
}

impl Quote {
    /// The longest `id` and the longest publisher name in bytes. Both are stored for some time, so both are limited.
    pub const MARK_BYTES_MAX: usize = 128;
    /// The latest allowed time, the end of the year 9999 in microseconds. It also rejects nanoseconds that were sent as
    /// microseconds.
    pub const TS_MAX: i64 = 253_402_300_799_999_999;

    /// Validates the fields. This is the only place that decides what a publisher means by a price or a size of zero:
    ///
    /// - A side without orders has the price 0, the size 0 or both. It becomes empty.
    /// - A last trade with the price 0 was not sent.
    /// - For a symbol in `market.signed`, decoders mark 0 as a price. Then both rules need the size 0 too.
    ///
    /// # Errors
    /// If a price is zero and its size is not, a size above zero has no price, there is no price at all, or a time or a
    /// mark is out of range.
    #[inline(always)]
    pub fn new(fields: QuoteFields) -> Result<Self, Rejection> {
        let QuoteFields { symbol, bid, ask, bid_size, ask_size, last, last_size, ts, id, mark, source } = fields;
        let sides = sides_of(Level::new(Field::Bid, bid, bid_size)?, Level::new(Field::Ask, ask, ask_size)?);
        let last = Level::new(Field::Last, last, last_size)?;
        let last = last.price().map(|price| LastTrade { price, size: last.size() });
        if sides.is_none() && last.is_none() {
            return Err(Rejection::MissingField("a quote needs bid, ask or last"));
        }
        check_ts(ts)?;
        if id.as_deref().is_some_and(|id| !mark_fits(id)) {
            return Err(Rejection::InvalidMark("id must have 1 to 128 bytes"));
        }
        check_publisher(mark.as_ref())?;
        Ok(Self { symbol, sides, last, ts, id, mark, source, trade: None, origin: RecordOrigin::Client, extras: None })
    }

    /// Validates a trade. `last`, `last_size` and `ts` are its price, size and time, and `trade_id` is the venue's id.
    /// Without that id, a new trade is known by the `id` of the record, or else by its publisher and number. Bid and
    /// ask are a quote that comes with the trade.
    ///
    /// # Errors
    /// If a trade or correction has no price, a correction or cancellation has no id, or a field is invalid as in
    /// [`new`](Self::new).
    pub fn new_trade(fields: QuoteFields, trade_id: Option<SmolStr>, terms: TradeTerms) -> Result<Self, Rejection> {
        let QuoteFields { symbol, bid, ask, bid_size, ask_size, last, last_size, ts, id, mark, source } = fields;
        let sides = sides_of(Level::new(Field::Bid, bid, bid_size)?, Level::new(Field::Ask, ask, ask_size)?);
        let last = match last {
            _ if terms.action == TradeAction::Cancel => None,
            Some(price) if !price.is_price() => return Err(Rejection::free_trade()),
            Some(price) => Some(LastTrade { price, size: last_size }),
            None => return Err(Rejection::MissingField(TRADE_WITHOUT_PRICE)),
        };
        check_ts(ts)?;
        check_publisher(mark.as_ref())?;
        let id = match trade_id {
            None if terms.action == TradeAction::New => {
                id.or_else(|| mark.as_ref().map(|mark| format_smolstr!("{}/{}", mark.publisher, mark.pseq)))
            }
            trade_id => trade_id,
        };
        terms.check_id(id.as_ref())?;
        Ok(Self {
            symbol,
            sides,
            last,
            ts,
            id,
            mark,
            source,
            trade: Some(terms),
            origin: RecordOrigin::Client,
            extras: None,
        })
    }

    /// What the record says.
    #[inline(always)]
    #[must_use]
    pub fn kind(&self) -> RecordKind<'_> {
        if let Some(terms) = self.trade {
            return RecordKind::Trade(terms);
        }

        let has_prices = self.sides.is_some() || self.last.is_some();
        match self.extras.as_deref() {
            Some(Extras { notice: Some(notice), .. }) => RecordKind::Notice(notice),
            Some(Extras { book: Some(book), .. }) => RecordKind::Book(book),
            Some(Extras { computed: Some(terms), .. }) => RecordKind::Computed(terms),
            Some(Extras { status: Some(status), .. }) if !has_prices => RecordKind::Status(status),
            Some(Extras { named: Some(named), .. }) if !has_prices => RecordKind::Fields(named),
            Some(Extras { checkpoint: Some(state), .. }) => RecordKind::Checkpoint(state),
            _ => RecordKind::Quote,
        }
    }

    /// Where the record comes from.
    #[inline]
    #[must_use]
    pub fn origin(&self) -> RecordOrigin {
        self.origin
    }

    /// The terms, if the record is a trade, or the correction or cancellation of one.
    #[inline]
    #[must_use]
    pub fn trade(&self) -> Option<TradeTerms> {
        self.trade
    }

    /// The instrument.
    #[inline]
    #[must_use]
    pub fn symbol(&self) -> &Symbol {
        &self.symbol
    }

    /// Bid and ask, if the quote replaces them.
    #[inline]
    #[must_use]
    pub fn sides(&self) -> Option<&Sides> {
        self.sides.as_ref()
    }

    /// The last trade, if the quote replaces it.
    #[inline]
    #[must_use]
    pub fn last(&self) -> Option<&LastTrade> {
        self.last.as_ref()
    }

    /// The publisher's time in microseconds since the Unix epoch.
    #[inline]
    #[must_use]
    pub fn ts(&self) -> Option<i64> {
        self.ts
    }

    /// The publisher's id of this quote, or the id of this trade.
    #[inline]
    #[must_use]
    pub fn id(&self) -> Option<&SmolStr> {
        self.id.as_ref()
    }

    /// The publisher's name and sequence number of this quote.
    #[inline]
    #[must_use]
    pub fn mark(&self) -> Option<&PublisherMark> {
        self.mark.as_ref()
    }

    /// The source, if clients must be told about it.
    #[inline]
    #[must_use]
    pub fn source(&self) -> Option<Source> {
        self.source
    }

    /// The request that has published it, if that belongs to a trace.
    #[inline]
    #[must_use]
    pub fn trace(&self) -> Option<TraceContext> {
        self.extras.as_ref()?.trace
    }

    /// Makes the quote a part of a trace, or of none.
    #[inline]
    pub fn set_trace(&mut self, cause: Option<TraceContext>) {
        if cause.is_some() || self.trace().is_some() {
            self.extras_mut().trace = cause;
        }
    }

    /// The same quote with another time, limited to the allowed range. Feeds set the time when they play a quote.
    #[inline]
    #[must_use]
    pub fn with_ts(mut self, ts: i64) -> Self {
        self.ts = Some(ts.clamp(0, Self::TS_MAX));
        self
    }

    fn extras_mut(&mut self) -> &mut Extras {
        Arc::make_mut(self.extras.get_or_insert_default())
    }

    /// A book record in the form in which it travels among quotes. Of the fields, only symbol, time, mark and source
    /// apply.
    ///
    /// # Errors
    /// If the time or the mark is out of range.
    pub fn new_book(fields: QuoteFields, book: BookRecord) -> Result<Self, Rejection> {
        let QuoteFields { symbol, ts, mark, source, .. } = fields;
        check_ts(ts)?;
        check_publisher(mark.as_ref())?;
        let extras = Some(Arc::new(Extras { book: Some(book), ..Extras::default() }));
        Ok(Self {
            symbol,
            sides: None,
            last: None,
            ts,
            id: None,
            mark,
            source,
            trade: None,
            origin: RecordOrigin::Client,
            extras,
        })
    }

    /// The book record, if this is one.
    #[inline]
    #[must_use]
    pub fn book(&self) -> Option<&BookRecord> {
        self.extras.as_ref()?.book.as_ref()
    }

    /// A notice in the form in which it travels among quotes.
    #[must_use]
    pub fn new_notice(symbol: Symbol, ts: Option<i64>, notice: Notice) -> Self {
        Self::new_identified_notice(QuoteFields { ts, ..QuoteFields::new(symbol) }, notice, None)
    }

    /// A notice with the symbol, time, id and mark of a record, by which the owner recognises an old or repeated one.
    #[must_use]
    pub fn new_identified_notice(fields: QuoteFields, notice: Notice, book: Option<BookRecord>) -> Self {
        let QuoteFields { symbol, ts, id, mark, .. } = fields;
        let id = id.filter(|id| mark_fits(id));
        let mark = mark.filter(|mark| mark_fits(&mark.publisher));
        let extras = Some(Arc::new(Extras { notice: Some(notice), book, ..Extras::default() }));
        Self {
            symbol,
            sides: None,
            last: None,
            ts,
            id,
            mark,
            source: None,
            trade: None,
            origin: RecordOrigin::Client,
            extras,
        }
    }

    /// The notice, if this record is one.
    #[inline]
    #[must_use]
    pub fn notice(&self) -> Option<&Notice> {
        self.extras.as_ref()?.notice.as_ref()
    }

    /// A record that only halts or resumes trading. Of the fields, only symbol, time, id and mark apply.
    ///
    /// # Errors
    /// If the time, the id or the mark is out of range.
    pub fn new_status(fields: QuoteFields, status: TradingStatus) -> Result<Self, Rejection> {
        Ok(Self::without_prices(fields)?.with_trading_status(Some(status)))
    }

    /// A checkpoint for a delayed copy. Of the fields, only symbol, time and mark apply.
    ///
    /// # Errors
    /// If the time or the mark is out of range.
    pub fn new_checkpoint(fields: QuoteFields, state: &[u8]) -> Result<Self, Rejection> {
        let mut record = Self::without_prices(fields)?;
        record.extras_mut().checkpoint = Some(state.into());
        Ok(record)
    }

    /// The state in a checkpoint.
    #[inline]
    #[must_use]
    pub fn checkpoint(&self) -> Option<&[u8]> {
        self.extras.as_ref()?.checkpoint.as_deref()
    }

    /// For an overdue trade of a delayed copy: when its original was accepted.
    #[inline]
    #[must_use]
    pub fn original_us(&self) -> Option<i64> {
        self.extras.as_ref()?.original_us
    }

    /// Sets that time.
    pub fn set_original_us(&mut self, accepted_us: i64) {
        self.extras_mut().original_us = Some(accepted_us);
    }

    fn without_prices(fields: QuoteFields) -> Result<Self, Rejection> {
        let QuoteFields { symbol, ts, id, mark, .. } = fields;
        // The rules for these fields are those of a quote, which needs a side.
        let checked = Self::new(QuoteFields { bid: Some(Decimal::ZERO), ts, id, mark, ..QuoteFields::new(symbol) })?;
        Ok(Self { sides: None, ..checked })
    }

    /// A record with named fields. `build` validates its quote, trade or halt, which the record does not need to have.
    ///
    /// # Errors
    /// If the record has an invalid field.
    #[cold]
    pub fn with_named_fields(
        fields: QuoteFields,
        named: NamedFields,
        build: impl FnOnce(QuoteFields) -> Result<Self, Rejection>,
    ) -> Result<Self, Rejection> {
        if named.is_empty() {
            return build(fields);
        }
        named.check()?;

        let has_no_price = Field::ALL.iter().all(|field| fields.number(*field).is_none_or(Decimal::is_zero));
        let mut record = match build(fields.clone()) {
            Err(Rejection::MissingField(missing)) if has_no_price && missing != TRADE_WITHOUT_PRICE => {
                Self::without_prices(fields)?
            }
            built => built?,
        };
        record.extras_mut().named = Some(named);
        Ok(record)
    }

    /// The named fields of a quote as a record without its prices.
    #[must_use]
    pub fn into_named_fields(self) -> Option<Self> {
        self.named_fields()?;
        Some(Self { sides: None, last: None, ..self })
    }

    /// The named fields, if the record has any.
    #[inline]
    #[must_use]
    pub fn named_fields(&self) -> Option<&NamedFields> {
        self.extras.as_ref()?.named.as_ref()
    }

    /// Replaces the trading status of a quote, a trade or a book record.
    #[must_use]
    pub fn with_trading_status(mut self, status: Option<TradingStatus>) -> Self {
        if status.as_ref() != self.trading_status() {
            self.extras_mut().status = status;
        }
        self
    }

    /// The trading status, if the record halts or resumes its symbol.
    #[inline]
    #[must_use]
    pub fn trading_status(&self) -> Option<&TradingStatus> {
        self.extras.as_ref()?.status.as_ref()
    }

    /// Whether a record has a trading status and no market data.
    #[inline]
    #[must_use]
    pub fn is_only_status(&self) -> bool {
        matches!(self.kind(), RecordKind::Status(_))
    }

    /// Whether a record is a quote or a trade.
    #[inline]
    #[must_use]
    pub fn is_quote_or_trade(&self) -> bool {
        matches!(self.kind(), RecordKind::Quote | RecordKind::Computed(_) | RecordKind::Trade(_))
    }

    /// How far a record is behind its market.
    #[inline]
    #[must_use]
    pub fn recency(&self) -> Recency {
        self.extras.as_ref().map(|extras| extras.recency).unwrap_or_default()
    }

    /// Sets how far a record is behind its market. A punctual record needs no memory for this.
    pub fn set_recency(&mut self, recency: Recency) {
        if recency != self.recency() {
            self.extras_mut().recency = recency;
        }
    }

    /// Notes that the trades before this one may be missing.
    pub fn mark_gap(&mut self) {
        if let Some(terms) = &mut self.trade {
            terms.follows_gap = true;
        }
    }
}

/// Replaces the mark of a quote that a message broker has delivered. `id` applies if the quote has none and it fits. A
/// trade without any id is known by the mark.
#[inline]
pub fn identify(quote: &mut Quote, mark: PublisherMark, id: Option<&str>) {
    if quote.id.is_none() {
        let id = id.filter(|id| (1..=TradeTerms::ID_BYTES_MAX).contains(&id.len())).map(SmolStr::new);
        quote.id = id.or_else(|| quote.trade.map(|_| format_smolstr!("{}/{}", mark.publisher, mark.pseq)));
    }
    quote.mark = Some(mark);
}

#[inline]
fn sides_of(bid: Level, ask: Level) -> Option<Sides> {
    (bid != Level::Absent || ask != Level::Absent).then(|| Sides {
        bid: bid.price(),
        ask: ask.price(),
        bid_size: bid.size(),
        ask_size: ask.size(),
    })
}

#[inline]
fn check_ts(ts: Option<i64>) -> Result<(), Rejection> {
    #[cold]
    fn refuse(ts: i64) -> Rejection {
        Rejection::ts("must be microseconds since 1970, up to the year 9999", ts.to_string().as_bytes())
    }
    ts.filter(|ts| !(0..=Quote::TS_MAX).contains(ts)).map_or(Ok(()), |ts| Err(refuse(ts)))
}

#[inline]
fn mark_fits(text: &str) -> bool {
    (1..=Quote::MARK_BYTES_MAX).contains(&text.len())
}

#[inline]
fn check_publisher(mark: Option<&PublisherMark>) -> Result<(), Rejection> {
    if mark.is_some_and(|mark| !mark_fits(&mark.publisher)) {
        return Err(Rejection::InvalidMark("publisher must have 1 to 128 bytes"));
    }
    Ok(())
}

/// What a publisher has written about a price and its size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Level {
    /// Nothing.
    Absent,
    /// There are no orders at any price.
    Empty,
    /// A price.
    Filled { price: Decimal, size: Option<Decimal> },
}

impl Level {
    #[inline]
    fn new(field: Field, price: Option<Decimal>, size: Option<Decimal>) -> Result<Self, Rejection> {
        let has_size = size.is_some_and(|size| !size.is_zero());
        match price {
            Some(price) if !price.is_zero() => Ok(Self::Filled { price, size }),
            Some(price) if price.is_price() && (has_size || size.is_none()) => Ok(Self::Filled { price, size }),
            Some(_) if has_size => Err(Rejection::ZeroPrice { field }),
            None if has_size => Err(Rejection::MissingField(match field {
                Field::Bid => "bid_size needs bid",
                Field::Ask => "ask_size needs ask",
                _ => "last_size needs last",
            })),
            None if size.is_none() => Ok(Self::Absent),
            _ => Ok(Self::Empty),
        }
    }

    fn price(self) -> Option<Decimal> {
        if let Self::Filled { price, .. } = self { Some(price) } else { None }
    }

    fn size(self) -> Option<Decimal> {
        if let Self::Filled { size, .. } = self { size } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(numbers: &[(Field, &str)]) -> QuoteFields {
        let mut fields = QuoteFields::new(Symbol::new("EURUSD").unwrap());
        for &(field, text) in numbers {
            *fields.number_mut(field) = Some(text.parse().unwrap());
        }
        fields
    }

    fn code(fields: QuoteFields) -> String {
        Quote::new(fields).map_or_else(|rejection| rejection.code().to_owned(), |_| "ok".to_owned())
    }

    #[test]
    fn quote_needs_a_price_and_sizes_need_their_price() {
        use Field::{Ask, AskSize, Bid, BidSize, Last, LastSize};
        assert_eq!(code(fields(&[])), "missing_field");
        assert_eq!(code(fields(&[(Bid, "1")])), "ok");
        assert_eq!(code(fields(&[(Bid, "1"), (BidSize, "0")])), "ok");
        assert_eq!(code(fields(&[(Bid, "2"), (Ask, "1")])), "ok");
        assert_eq!(code(fields(&[(Bid, "1"), (AskSize, "1")])), "missing_field");
        assert_eq!(code(fields(&[(LastSize, "1")])), "missing_field");
        assert_eq!(code(fields(&[(Bid, "0"), (BidSize, "1")])), "invalid_price");
        assert_eq!(code(fields(&[(Bid, "1"), (Ask, "0.00"), (AskSize, "0.1")])), "invalid_price");
        assert_eq!(code(fields(&[(Bid, "1"), (Last, "0"), (LastSize, "1")])), "invalid_price");
        assert_eq!(code(fields(&[(Last, "0.00")])), "missing_field", "it was not sent");
        assert_eq!(code(fields(&[(Last, "0"), (LastSize, "0")])), "missing_field", "it was not sent");
    }

    #[test]
    fn side_without_orders_is_empty_however_it_is_written() {
        use Field::{Ask, AskSize, Bid, BidSize};
        let bids = [&[(Bid, "0"), (BidSize, "0.000")][..], &[(Bid, "0.00")], &[(BidSize, "0")], &[]];
        let asks = [&[(Ask, "0"), (AskSize, "0")][..], &[(Ask, "0")], &[(AskSize, "0")]];
        for bid in bids {
            let quote = Quote::new(fields(&[bid, &[(Ask, "1.2"), (AskSize, "5")]].concat())).unwrap();
            let [ask, ask_size] = ["1.2", "5"].map(|text| Some(text.parse().unwrap()));
            assert_eq!(quote.sides(), Some(&Sides { ask, ask_size, ..Sides::default() }), "{bid:?}");
            for ask in asks {
                let quote = Quote::new(fields(&[bid, ask].concat())).unwrap();
                assert_eq!(quote.sides(), Some(&Sides::default()), "{bid:?} {ask:?}");
            }
        }
    }

    #[test]
    fn last_trade_at_zero_counts_as_not_sent() {
        use Field::{Ask, Bid, Last, LastSize};
        for last in [&[(Last, "0")][..], &[(Last, "0.0"), (LastSize, "0")], &[(LastSize, "0")]] {
            let quote = Quote::new(fields(&[&[(Bid, "1"), (Ask, "2")][..], last].concat())).unwrap();
            assert!(quote.last().is_none() && quote.sides().is_some_and(|sides| sides.bid.is_some()), "{last:?}");
        }
    }

    #[test]
    fn timestamps_and_marks_are_limited() {
        let bid = || fields(&[(Field::Bid, "1")]);
        assert_eq!(code(QuoteFields { ts: Some(1_700_000_000_000_000_000), ..bid() }), "invalid_ts");
        assert_eq!(code(QuoteFields { ts: Some(-1), ..bid() }), "invalid_ts");
        assert_eq!(code(QuoteFields { id: Some("".into()), ..bid() }), "invalid_mark");
        assert_eq!(code(QuoteFields { id: Some("x".repeat(129).into()), ..bid() }), "invalid_mark");
        let mark = Some(PublisherMark { publisher: "".into(), pseq: 1 });
        assert_eq!(code(QuoteFields { mark, ..bid() }), "invalid_mark");
    }
}
