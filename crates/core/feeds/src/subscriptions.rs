//! The state of a live feed's subscriptions, for each symbol and channel. It decides which prices are recent, and what to request again.
//!
//! A protocol only reports what arrives, as [`Observation`]s, and carries out each [`Retry`]. The rules do no I/O and take the time as an
//! argument. docs/design/market-data.md#live-means-recent gives their reasons.

mod clock;
mod instrument;
mod pauses;
mod subscription;
#[cfg(test)]
mod tests;

use std::{collections::HashMap, time::Duration};

use tickwire_quotes::{DELAY_MIN, Quote, Symbol};
use tokio::time::Instant;

pub(crate) use self::{
    clock::VenueClock,
    instrument::sets_last,
    subscription::{ANSWER_TIMEOUT, Retry, State},
};
use self::{
    instrument::{Instrument, TradeHealth},
    pauses::Retries,
    subscription::{Arrival, DOUBT_MAX},
};
use crate::books::FeedBooks;

/// A kind of data that a feed subscribes to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Channel {
    Quotes,
    Trades,
    Book,
}

impl Channel {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Quotes => "quotes",
            Self::Trades => "trades",
            Self::Book => "books",
        }
    }
}

/// Something that a venue has sent. `ts` is the time on the venue's clock.
#[derive(Debug)]
pub(crate) enum Observation {
    /// The quote or trade at this index of the records.
    Price { index: usize, ts: Option<i64>, origin: Origin },
    /// A record after which the copy of the book is right.
    Book { symbol: Symbol, ts: Option<i64> },
    /// A record that has made the copy invalid.
    BookFault(Symbol),
    /// A delta of a book that waits for its snapshot.
    NoSnapshot(Symbol),
    /// An error message, which may name the instruments that it refuses.
    Error(String),
}

/// Why a quote was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin {
    /// It may repeat the last one.
    Ticker,
    /// The book has changed, even if bid and ask look the same.
    Change,
    /// The feed has made it from the book, so it says nothing about the subscription of quotes.
    Book,
}

/// The trades of symbols whose quotes may come on another connection, as with some markets of Binance.
pub(crate) type SeparateTrades = HashMap<Symbol, TradeHealth>;

/// The settings that the rules depend on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Tolerances {
    /// How long a measured delay counts without a further record. A connection with a larger delay is replaced.
    pub(crate) silence: Duration,
    /// A subscription without a record for this long is requested again, if its market is open.
    pub(crate) mute_after: Duration,
    /// Whether the venue sends every change of a book. Otherwise it sends whole books at a pace of its own.
    pub(crate) has_deltas: bool,
}

/// What the rules of one symbol know about their connection.
#[derive(Clone, Copy)]
struct Context {
    now: Instant,
    tolerances: Tolerances,
    /// The delay that all subscriptions have, because a connection keeps the order of its messages.
    delay: Duration,
}

/// The results of a [poll](Subscriptions::poll).
#[derive(Default)]
pub(crate) struct Findings {
    /// Confirmations of resting prices, and the tickers that have become stale.
    pub(crate) notices: Vec<Quote>,
    /// The records that mark books as stale.
    pub(crate) book_records: Vec<Quote>,
    /// What has just become stale, with the reason's label in metrics.
    pub(crate) faults: Vec<(Symbol, Channel, &'static str)>,
}

/// One subscription, as operators see it.
pub(crate) struct SubscriptionStatus<'a> {
    pub(crate) symbol: &'a Symbol,
    pub(crate) channel: Channel,
    pub(crate) state: State,
    pub(crate) delay: Duration,
}

/// The subscriptions of one connection, and of those that replace it.
pub(crate) struct Subscriptions {
    tolerances: Tolerances,
    instruments: Vec<Instrument>,
    by_symbol: HashMap<Symbol, usize>,
    /// By the venue's names in lower case.
    by_name: HashMap<String, usize>,
    /// The record with the latest time of the venue.
    newest: Option<Arrival>,
    /// Since when the connection has been so late that a new one should replace it.
    late_since: Option<Instant>,
    reconnects: Retries,
    has_unnamed_error: bool,
}

impl Subscriptions {
    /// Takes the venue's name, the symbol and the channels of each instrument.
    pub(crate) fn new(wanted: Vec<(String, Symbol, Vec<Channel>)>, tolerances: Tolerances, now: Instant) -> Self {
        let instruments: Vec<_> =
            wanted.into_iter().map(|(name, symbol, channels)| Instrument::new(name, symbol, &channels, now)).collect();
        Self {
            tolerances,
            by_symbol: instruments.iter().map(|it| it.symbol.clone()).zip(0..).collect(),
            by_name: instruments.iter().map(|it| it.name.to_lowercase()).zip(0..).collect(),
            instruments,
            newest: None,
            late_since: None,
            reconnects: Retries::default(),
            has_unnamed_error: false,
        }
    }

    /// The connection has ended, and the next one requests everything again. Returns the notices that make its tickers stale.
    pub(crate) fn disconnect(&mut self) -> Vec<Quote> {
        // A new connection is as late as the last one until a record shows otherwise.
        self.late_since = None;
        self.has_unnamed_error = false;
        self.instruments.iter_mut().filter_map(Instrument::disconnect).collect()
    }

    /// Records of the burst that arrived at `since` were dropped, because the market was busy or their owner unreachable. The `rest` follows them.
    pub(crate) fn note_loss(&mut self, since: Instant, rest: &mut [Quote]) {
        self.instruments.iter_mut().for_each(|instrument| instrument.note_loss(since));
        for record in rest.iter_mut().filter(|record| record.book().is_none()) {
            if let Some(&place) = self.by_symbol.get(record.symbol()) {
                self.instruments[place].date_after_loss(record);
            }
        }
    }

    /// Tells the other connections about trades without quotes, and learns about theirs.
    pub(crate) fn share_trades(&mut self, shared: &mut SeparateTrades, is_connected: bool, now: Instant) {
        let context = self.context(now);
        self.instruments.iter_mut().for_each(|instrument| instrument.share_trades(shared, is_connected, context));
    }

    /// Applies an observation, and adds the delay to its quote or trade. Returns the symbol if the venue has sent data for it.
    pub(crate) fn observe(
        &mut self,
        observation: &Observation,
        records: &mut [Quote],
        clock: &mut VenueClock,
        now: Instant,
    ) -> Option<&Symbol> {
        let (symbol, ts) = match observation {
            Observation::Price { index, ts, .. } => (records[*index].symbol(), *ts),
            Observation::Book { symbol, ts } => (symbol, *ts),
            Observation::BookFault(symbol) | Observation::NoSnapshot(symbol) => (symbol, None),
            Observation::Error(text) => {
                self.note_error(text, now);
                return None;
            }
        };
        let place = *self.by_symbol.get(symbol)?;
        let delay = ts.map(|ts| clock.delay(symbol, ts, now));
        let is_overtaken = delay.is_some_and(|delay| self.note_delay(Arrival { at: now, delay }, clock));
        // The old snapshots of a closed market are no backlog.
        self.late_since = self.late_since.filter(|_| self.instruments[place].has_updates());
        let context = self.context(now);
        let arrival = Arrival { at: now, delay: delay.unwrap_or(context.delay) };
        let instrument = &mut self.instruments[place];
        match observation {
            Observation::Price { index, origin, .. } => {
                let arrival = if ts.is_none() { instrument.estimate(arrival, context) } else { arrival };
                instrument.note_price(&mut records[*index], *origin, arrival, is_overtaken, context);
            }
            Observation::Book { .. } => instrument.book.note_record(arrival, is_overtaken),
            Observation::BookFault(_) => instrument.book.fail(State::Broken),
            // The answer to the last request may still come.
            Observation::NoSnapshot(_) | Observation::Error(_) => instrument.book.state = State::Broken,
        }
        Some(&instrument.symbol)
    }

    /// Returns whether the connection has already delivered a clearly later record. Then the delay belongs to one subscription alone.
    fn note_delay(&mut self, arrival: Arrival, clock: &VenueClock) -> bool {
        if let Some(age) = self.newest.map(|newest| newest.age(arrival.at)).filter(|age| *age < arrival.delay) {
            return arrival.delay >= age + DELAY_MIN;
        }
        self.newest = Some(arrival);
        let is_late = arrival.delay > self.tolerances.silence + clock.steady_delay();
        self.late_since = is_late.then(|| self.late_since.unwrap_or(arrival.at));
        false
    }

    /// The connection resumes after it has not even answered a ping. Records without a time count as this old until one with a time arrives.
    pub(crate) fn note_stall(&mut self, duration: Duration, now: Instant) {
        if let Some(newest) = &mut self.newest {
            *newest = Arrival { at: now, delay: newest.delay + duration };
        }
    }

    /// Venues rarely say which channel they refuse, so the error counts for all unanswered requests of the instruments that it names.
    fn note_error(&mut self, text: &str, now: Instant) {
        const PARTS_OF_NAME_MAX: usize = 6;
        let text = text.to_lowercase();
        let separators = || text.match_indices(|character: char| !character.is_alphanumeric());
        let starts = std::iter::once(0).chain(separators().map(|(at, separator)| at + separator.len()));
        let ends: Vec<_> = separators().map(|(at, _)| at).chain([text.len()]).collect();
        let mut is_named = false;
        for (word, start) in starts.enumerate() {
            let mut longest_first = ends[word..].iter().take(PARTS_OF_NAME_MAX).rev();
            if let Some(&place) = longest_first.find_map(|&end| self.by_name.get(&text[start..end])) {
                self.instruments[place].note_error(now);
                is_named = true;
            }
        }
        self.has_unnamed_error |= !is_named;
    }

    /// Adds the delay of their subscriptions to the book records.
    pub(crate) fn date_books(&self, records: &mut [Quote], now: Instant) {
        for record in records.iter_mut().filter(|record| record.book().is_some()) {
            if let Some(&place) = self.by_symbol.get(record.symbol()) {
                record.set_recency(self.instruments[place].book_recency(self.context(now)));
            }
        }
    }

    /// Compares the channels of each symbol with each other and with the clock. Requests do not time out while the connection `is_sending`.
    pub(crate) fn poll(
        &mut self,
        mut books: Option<&mut FeedBooks>,
        is_sending: bool,
        is_open: &dyn Fn(&Symbol) -> bool,
        now: Instant,
    ) -> Findings {
        let context = self.context(now);
        let has_error = std::mem::take(&mut self.has_unnamed_error);
        let mut findings = Findings::default();
        for instrument in &mut self.instruments {
            if has_error {
                instrument.note_error(now);
            }
            instrument.subscriptions_mut().for_each(|subscription| subscription.advance(is_sending, now));
            instrument.poll(books.as_deref_mut(), is_open, context, &mut findings);
        }
        findings
    }

    /// The most urgent request that is due, with the venue's name of its instrument. Others wait until `is_open` is true.
    pub(crate) fn next_retry(&self, is_open: &dyn Fn(&Symbol) -> bool, now: Instant) -> Option<(&str, Retry)> {
        let context = self.context(now);
        let due = self.instruments.iter().flat_map(|instrument| {
            let is_wanted = |retry: &Retry| retry.is_urgent() || is_open(&instrument.symbol);
            instrument.retries(context).filter(is_wanted).map(|retry| (instrument.name.as_str(), retry))
        });
        due.min_by_key(|(_, retry)| (!retry.is_urgent(), retry.is_precaution(), retry.last_request))
    }

    /// The venue's names of the instruments whose book has neither had a record nor been refused.
    pub(crate) fn quiet_books(&self, now: Instant) -> impl Iterator<Item = &str> {
        self.instruments.iter().filter(move |it| it.book.is_quiet(now)).map(|instrument| instrument.name.as_str())
    }

    /// Notes that a retry was carried out. One that `disturbs` other symbols is not repeated soon.
    pub(crate) fn note_retry(&mut self, name: &str, retry: Retry, disturbs: bool, now: Instant) {
        let named = self.instruments.iter_mut().filter(|instrument| instrument.name == name);
        for subscription in named.flat_map(Instrument::subscriptions_mut).filter(|it| it.channel == retry.channel) {
            subscription.note_retry(retry, disturbs, now);
        }
    }

    /// Returns the delay of the connection if it is time to try a new one, which has no backlog.
    pub(crate) fn take_late_reconnect(&mut self, now: Instant) -> Option<Duration> {
        let newest = self.newest?;
        (newest.at >= self.late_since? + DOUBT_MAX && self.reconnects.take_turn(now)).then_some(newest.delay)
    }

    /// Whether a retry may end the connection now. All silent subscriptions share the pauses between their reconnects.
    pub(crate) fn take_reconnect(&mut self, retry: Retry, now: Instant) -> bool {
        retry.state == State::Broken || self.reconnects.take_turn(now)
    }

    pub(crate) fn symbols(&self) -> impl Iterator<Item = &Symbol> {
        self.instruments.iter().map(|instrument| &instrument.symbol)
    }

    pub(crate) fn statuses(&self, now: Instant) -> impl Iterator<Item = SubscriptionStatus<'_>> {
        let context = self.context(now);
        self.instruments.iter().flat_map(move |instrument| {
            instrument.subscriptions().map(move |subscription| SubscriptionStatus {
                symbol: &instrument.symbol,
                channel: subscription.channel,
                state: subscription.shown_state(),
                delay: if subscription.has_updates() { subscription.delay(context) } else { Duration::ZERO },
            })
        })
    }

    fn context(&self, now: Instant) -> Context {
        let newest = self.newest.filter(|newest| now < newest.at + self.tolerances.silence);
        Context { now, tolerances: self.tolerances, delay: newest.map_or(Duration::ZERO, |newest| newest.delay) }
    }
}
