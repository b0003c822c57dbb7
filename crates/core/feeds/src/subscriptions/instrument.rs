//! Compares the channels of one symbol. If they agree, they confirm a resting price. If they disagree, the silent one is lost.

use std::time::Duration;

use tickwire_quotes::{
    Book, Decimal, Notice, Quote, Recency, Sides, Symbol, TradeAction, TradeEffect, TradeSide, TradeTerms,
    TradingStatus,
};
use tokio::time::Instant;

use super::{
    Channel, Context, DELAY_MIN, Findings, Origin, SeparateTrades,
    subscription::{Arrival, DOUBT_MAX, Retry, State, Subscription},
};
use crate::books::FeedBooks;

const CONFIRM_EVERY: Duration = Duration::from_secs(1);
/// An overdue book is requested again, and stays live for this long while the snapshot is on its way.
const SNAPSHOT_GRACE: Duration = Duration::from_secs(2);
/// Changes of sizes alone contradict a book after this many polls. A venue that only pauses is often ahead with its last quote.
const SIZE_CHANGES_MIN: u32 = 4;

/// The best bid and ask.
type Prices = [Option<Decimal>; 2];

pub(super) struct Instrument {
    /// The venue's name.
    pub(super) name: String,
    pub(super) symbol: Symbol,
    quotes: Subscription,
    trades: Subscription,
    pub(super) book: Subscription,
    /// The price of the last trade. The ticker still shows it after a reconnect.
    last_price: Option<Decimal>,
    /// Set if a later trade may have been lost, and the next one should come soon.
    awaited_trade: Option<AwaitedTrade>,
    separate_trades: TradeHealth,
    seen: Seen,
    /// Whether this feed has reported a trading halt, during which silence is no fault.
    is_halted: bool,
}

/// Keeps a ticker stale after an outage until its last price is recent too, but only for a few seconds.
#[derive(Clone, Copy)]
enum AwaitedTrade {
    InOutage,
    Until(Instant),
}

/// What a ticker must know about trades that come on another connection.
#[derive(Clone, Copy, Default)]
pub(crate) struct TradeHealth {
    delay: Duration,
    is_disconnected: bool,
    /// The last price, if the next trade is overdue.
    overdue_price: Option<Decimal>,
}

/// What the current connection has shown.
#[derive(Default)]
struct Seen {
    sides: Option<Sides>,
    /// Whether they have changed since the last poll.
    has_moved: bool,
    /// The best prices of the book at the last poll.
    top: Option<Prices>,
    /// When they last equalled the quotes.
    agreed_at: Option<Instant>,
    crossed_since: Option<Instant>,
    /// The last trade, if it was at the bid or ask.
    matching_trade: Option<Arrival>,
    /// The last quote or confirmation.
    vouched: Option<Arrival>,
    /// The latest time of a quote or trade.
    ts: Option<i64>,
    /// Whether this connection may have made the ticker live.
    is_live: bool,
}

impl Instrument {
    pub(super) fn new(name: String, symbol: Symbol, wanted: &[Channel], now: Instant) -> Self {
        Self {
            name,
            symbol,
            quotes: Subscription::new(Channel::Quotes, wanted, now),
            trades: Subscription::new(Channel::Trades, wanted, now),
            book: Subscription::new(Channel::Book, wanted, now),
            last_price: None,
            awaited_trade: None,
            separate_trades: TradeHealth::default(),
            seen: Seen::default(),
            is_halted: false,
        }
    }

    pub(super) fn subscriptions(&self) -> impl Iterator<Item = &Subscription> {
        [&self.quotes, &self.trades, &self.book].into_iter().filter(|it| it.state != State::Unused)
    }

    pub(super) fn subscriptions_mut(&mut self) -> impl Iterator<Item = &mut Subscription> {
        [&mut self.quotes, &mut self.trades, &mut self.book].into_iter().filter(|it| it.state != State::Unused)
    }

    pub(super) fn disconnect(&mut self) -> Option<Quote> {
        self.subscriptions_mut().for_each(Subscription::disconnect);
        self.await_trade(false);
        let notice = self.stale_notice();
        self.seen = Seen::default();
        notice
    }

    /// Some of the records that have arrived `since` then were dropped.
    pub(super) fn note_loss(&mut self, since: Instant) {
        // During an outage, one loss follows the other before the wait is over.
        self.awaited_trade.take_if(|awaited| matches!(awaited, AwaitedTrade::Until(end) if *end <= since));
        self.await_trade(self.trades.last.is_some_and(|last| last.at >= since));
    }

    fn await_trade(&mut self, has_lost_one: bool) {
        if has_lost_one || self.awaited_trade.is_some() || self.trades.is_busy() {
            self.awaited_trade = Some(AwaitedTrade::InOutage);
        }
    }

    /// Corrects a record that was dated before the loss of earlier ones was known.
    pub(super) fn date_after_loss(&mut self, record: &mut Quote) {
        if record.trade().is_some_and(sets_last) {
            self.awaited_trade = None;
        } else if self.awaited_trade.is_some() {
            record.set_recency(Recency { is_stale: true, ..record.recency() });
        }
    }

    pub(super) fn has_updates(&self) -> bool {
        self.subscriptions().any(Subscription::has_updates)
    }

    pub(super) fn share_trades(&mut self, shared: &mut SeparateTrades, is_connected: bool, context: Context) {
        if self.trades.state == State::Unused {
            self.separate_trades = shared.get(&self.symbol).copied().unwrap_or_default();
        } else if self.quotes.state == State::Unused && self.last_price.is_some() {
            let health = TradeHealth {
                delay: self.trades.delay(context),
                is_disconnected: !is_connected,
                overdue_price: self.last_price.filter(|_| self.trades.is_overdue(context.now)),
            };
            shared.insert(self.symbol.clone(), health);
        }
    }

    /// Quotes without a time are late if a moving book has disagreed with them for long.
    pub(super) fn estimate(&self, arrival: Arrival, context: Context) -> Arrival {
        let apart = self.seen.agreed_at.zip(self.book.last).map(|(agreed_at, book)| book.at - agreed_at);
        let has_punctual_book = context.tolerances.has_deltas && self.book.delay(context) < DELAY_MIN;
        let lag = apart.filter(|apart| *apart >= DOUBT_MAX && has_punctual_book && self.differs_from_book());
        Arrival { delay: arrival.delay.max(lag.unwrap_or_default()), ..arrival }
    }

    fn stale_notice(&mut self) -> Option<Quote> {
        std::mem::take(&mut self.seen.is_live)
            .then(|| Quote::new_notice(self.symbol.clone(), self.seen.ts, Notice::Stale))
    }

    pub(super) fn note_error(&mut self, now: Instant) {
        self.subscriptions_mut().for_each(|subscription| subscription.note_error(now));
    }

    pub(super) fn note_price(
        &mut self,
        quote: &mut Quote,
        origin: Origin,
        arrival: Arrival,
        is_overtaken: bool,
        context: Context,
    ) {
        if let Some(status) = quote.trading_status() {
            self.is_halted = *status != TradingStatus::Trading;
        }
        if !quote.is_quote_or_trade() {
            return;
        }
        let mut delay = Duration::ZERO;
        // A trade that is older than the last one shows neither a delay nor that new ones arrive.
        let is_outdated = self.trades.last.is_some_and(|last| arrival.delay >= last.age(arrival.at) + DELAY_MIN);
        if let Some(terms) = quote.trade().filter(|_| !is_outdated) {
            let sets_last = sets_last(terms);
            self.trades.note_record(arrival, is_overtaken && sets_last);
            if let Some(last) = quote.last().filter(|_| sets_last) {
                self.note_trade(last.price, terms.side, arrival);
            }
        }
        if origin == Origin::Book {
            delay = self.book.delay(context);
        } else if quote.trade().is_none() || quote.sides().is_some() {
            self.quotes.note_record(arrival, is_overtaken);
            delay = arrival.delay;
        }
        if let Some(&sides) = quote.sides() {
            let before = self.seen.sides.replace(sides).filter(|_| origin != Origin::Book);
            self.seen.has_moved |= before.is_some_and(|before| origin == Origin::Change || before != sides);
            self.seen.vouched = Some(arrival);
            if self.is_outside_spread(self.last_price) && self.trades.doubt.is_none() {
                self.trades.doubt(Some(arrival), arrival.at);
            }
        }
        self.seen.ts = self.seen.ts.max(quote.ts());
        self.date(quote, delay, context);
    }

    fn note_trade(&mut self, price: Decimal, side: Option<TradeSide>, arrival: Arrival) {
        self.last_price = Some(price);
        self.awaited_trade = None;
        let [bid, ask] = self.prices().unwrap_or_default();
        let is_sale = bid == Some(price) && side != Some(TradeSide::Buy);
        let is_purchase = ask == Some(price) && side != Some(TradeSide::Sell);
        self.seen.matching_trade = (is_sale || is_purchase).then_some(arrival);
        if self.is_outside_spread(self.last_price) {
            self.quotes.doubt(Some(arrival), arrival.at);
        }
    }

    /// A ticker is only as recent as the older of its quotes and its trades.
    fn date(&mut self, record: &mut Quote, delay: Duration, context: Context) {
        if let Some(awaited @ AwaitedTrade::InOutage) = &mut self.awaited_trade {
            *awaited = AwaitedTrade::Until(context.now + DOUBT_MAX);
        }
        let delay = delay.max(self.trades.delay(context)).max(self.separate_trades.delay);
        let is_stale = self.is_ticker_stale(context.now);
        self.seen.is_live = !is_stale;
        record.set_recency(Recency { delay: significant(delay), is_stale });
    }

    pub(super) fn book_recency(&self, context: Context) -> Recency {
        Recency { delay: significant(self.book.delay(context)), is_stale: false }
    }

    fn is_ticker_stale(&self, now: Instant) -> bool {
        let is_lost =
            |it: &Subscription| it.state == State::Silent || (it.state == State::Refused && it.is_contradicted(now));
        // The book replaces lost quotes while it agrees with the ticker.
        let lacks_quotes = is_lost(&self.quotes) && (self.seen.top.is_none() || self.differs_from_book());
        let awaits_trade = matches!(self.awaited_trade, Some(AwaitedTrade::Until(end)) if now < end);
        let TradeHealth { is_disconnected, overdue_price, .. } = self.separate_trades;
        lacks_quotes
            || is_lost(&self.trades)
            || awaits_trade
            || is_disconnected
            || self.is_outside_spread(overdue_price)
    }

    pub(super) fn poll(
        &mut self,
        books: Option<&mut FeedBooks>,
        is_open: &dyn Fn(&Symbol) -> bool,
        context: Context,
        out: &mut Findings,
    ) {
        let now = context.now;
        let is_open: &dyn Fn(&Symbol) -> bool = if self.is_halted { &|_: &Symbol| false } else { is_open };
        if std::mem::take(&mut self.seen.has_moved) {
            self.book.doubt(self.quotes.last, now);
        }
        if let Some(books) = books {
            self.compare_top(books.book(&self.symbol), now);
            self.check_book(books, is_open, context, out);
        }
        let are_quotes_lost = self.differs_from_book() || self.quotes.is_overdue(now);
        let are_trades_lost = self.trades.is_overdue(now);
        for (subscription, is_lost, reason) in
            [(&mut self.quotes, are_quotes_lost, "quotes_mute"), (&mut self.trades, are_trades_lost, "trades_mute")]
        {
            let was_trusted = matches!(subscription.state, State::Requested | State::Confirmed);
            if was_trusted && is_lost && subscription.is_contradicted(now) && is_open(&self.symbol) {
                subscription.fail(State::Silent);
                out.faults.push((self.symbol.clone(), subscription.channel, reason));
            }
        }
        out.notices.extend(if self.is_ticker_stale(now) { self.stale_notice() } else { self.confirmation(context) });
    }

    fn compare_top(&mut self, book: Option<&Book>, now: Instant) {
        self.seen.crossed_since = book.is_some_and(Book::is_crossed).then(|| self.seen.crossed_since.unwrap_or(now));
        let top = book.map(|book| [book.bids(), book.asks()].map(|side| side.best().map(|level| level.price)));
        let before = std::mem::replace(&mut self.seen.top, top);
        if top.is_some() && top == self.prices() {
            self.quotes.doubt = None;
            self.seen.agreed_at = Some(now);
        } else if top.zip(before).is_some_and(|(top, before)| top != before) && self.seen.crossed_since.is_none() {
            self.quotes.doubt(self.book.last, now);
        }
    }

    fn check_book(
        &mut self,
        books: &mut FeedBooks,
        is_open: &dyn Fn(&Symbol) -> bool,
        Context { now, tolerances, .. }: Context,
        out: &mut Findings,
    ) {
        let is_crossed = tolerances.has_deltas && self.seen.crossed_since.is_some_and(|since| now >= since + DOUBT_MAX);
        let Some(book) = books.book(&self.symbol) else { return };
        let has_missed_sizes =
            tolerances.has_deltas && self.book.doubt.is_some_and(|(_, polls)| polls >= SIZE_CHANGES_MIN);
        let is_frozen = self.book.is_contradicted(now) && (has_missed_sizes || self.differs_from_book());
        let is_mute = self.book.silence(now) >= tolerances.mute_after;
        let (state, reason) = if is_crossed && !books.is_verified(&self.symbol) {
            (State::Broken, "book_crossed")
        } else if is_shallow(book) && !books.has_venue_numbers() {
            (State::Broken, "book_shallow")
        } else if is_frozen || (is_mute && is_open(&self.symbol)) {
            self.book.doubt = self.book.doubt.filter(|_| is_frozen);
            (State::Silent, "book_mute")
        } else {
            // After an auction or a pause, the copy is still right and needs no snapshot.
            let is_overdue = self.book.is_overdue_by(SNAPSHOT_GRACE, now) && is_open(&self.symbol);
            if books.suspend(&self.symbol, is_crossed || is_overdue) {
                out.faults.push((
                    self.symbol.clone(),
                    Channel::Book,
                    if is_crossed { "book_crossed" } else { "book_mute" },
                ));
            }
            return;
        };
        books.invalidate(&self.symbol, &mut out.book_records);
        self.seen.top = None;
        self.book.fail(state);
        out.faults.push((self.symbol.clone(), Channel::Book, reason));
    }

    /// Confirms bid and ask by a newer record of the book, or else by a trade at one of them.
    fn confirmation(&mut self, context: Context) -> Option<Quote> {
        let now = context.now;
        let (witness, [bid, ask]) = match self.seen.top {
            Some(top) => (Arrival { delay: self.book.delay(context), ..self.book.last? }, top),
            None if self.quotes.doubt.is_some() || self.quotes.is_overdue(now) => return None,
            None => (self.seen.matching_trade?, self.prices()?),
        };
        let is_due = |last: Arrival| now >= last.at + CONFIRM_EVERY && witness.age(now) < last.age(now);
        let has_quotes = self.quotes.state != State::Unused || self.seen.sides.is_some();
        if !has_quotes || !self.seen.vouched.is_none_or(is_due) {
            return None;
        }
        self.seen.vouched = Some(Arrival { at: now, delay: witness.age(now) });
        let mut notice = Quote::new_notice(self.symbol.clone(), None, Notice::Confirmed { bid, ask });
        self.date(&mut notice, witness.age(now), context);
        Some(notice)
    }

    pub(super) fn retries(&self, context: Context) -> impl Iterator<Item = Retry> {
        let expects_records = move |channel| match channel {
            Channel::Quotes => self.seen.top.is_none() || self.differs_from_book(),
            // Many instruments are quoted for hours without a trade, so this matters only if the quotes have left the last price.
            Channel::Trades => self.trades.is_contradicted(context.now) || self.seen.sides.is_none(),
            Channel::Book => true,
        };
        self.subscriptions().filter_map(move |it| it.retry(expects_records(it.channel), context))
    }

    fn prices(&self) -> Option<Prices> {
        self.seen.sides.map(|sides| [sides.bid, sides.ask])
    }

    fn differs_from_book(&self) -> bool {
        self.seen.top.zip(self.prices()).is_some_and(|(top, prices)| top != prices)
    }

    fn is_outside_spread(&self, last: Option<Decimal>) -> bool {
        let [bid, ask] = self.prices().unwrap_or_default();
        last.is_some_and(|last| bid.is_some_and(|bid| last < bid) || ask.is_some_and(|ask| last > ask))
    }
}

/// Corrections and late reports have old times, and do not set the last price.
pub(crate) fn sets_last(terms: TradeTerms) -> bool {
    terms.action == TradeAction::New && terms.effect.unwrap_or_default() == TradeEffect::All
}

/// Whether most levels of a side are beyond the price at which the copy was once cut.
fn is_shallow(book: &Book) -> bool {
    [book.bids(), book.asks()].iter().any(|side| 2 * side.known_count() < side.levels().len())
}

fn significant(delay: Duration) -> Duration {
    if delay < DELAY_MIN { Duration::ZERO } else { delay }
}
