//! Turns the messages of one connection into events.

mod book_records;

use std::{collections::HashMap, io::Cursor, sync::Arc};

use serde::de::IgnoredAny;
use tickwire_quotes::{
    Quote, Rejection, Sides, Symbol, TradeAction,
    internal::quote_numbers,
    parse_whole,
    text::Text,
    unstable::{JsonMessage, json_elements, json_text, mark_gap},
};

use super::{Profile, books::Books, event::Event, record::Record, rule::Rule};
use crate::books::FeedBooks;

const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];
const UNPACKED_BYTES_MAX: usize = 32 << 20;

/// The longest name of an instrument at a venue. All records of a message can share one, so looking it up must be quick.
const NAME_BYTES_MAX: usize = 256;

/// The most records in a message. They wait in memory until all of it is read.
const RECORDS_MAX: usize = 100_000;

/// The reader of one connection. It remembers bid, ask and book of each symbol.
#[derive(Debug)]
pub struct Reader {
    profile: Arc<Profile>,
    /// By the venue's names.
    instruments: HashMap<String, Instrument>,
    reads_all: bool,
    /// For each rule, the fields that no record has had so far.
    unseen: Vec<Vec<String>>,
    pub(crate) books: Books,
    /// When the current message arrived.
    now_us: i64,
    /// Whether the current message may have had a book record of an unknown symbol.
    has_lost_record: bool,
    /// The number of records in the current message.
    records: usize,
}

#[derive(Debug)]
struct Instrument {
    symbol: Symbol,
    sides: Sides,
    has_gap: bool,
    /// The highest id of a trade, if the ids are consecutive.
    last_trade: Option<u64>,
}

impl Instrument {
    fn new(symbol: Symbol) -> Self {
        Self { symbol, sides: Sides::default(), has_gap: false, last_trade: None }
    }

    fn note_trade_id(&mut self, id: Option<u64>) {
        self.has_gap |= id.zip(self.last_trade).is_some_and(|(id, last)| id > last.saturating_add(1));
        self.last_trade = self.last_trade.max(id);
    }
}

/// Why a record was not read.
#[derive(Debug, thiserror::Error)]
enum Unread {
    #[error("a record of {0}, which is not in the symbols")]
    OtherSymbol(String),
    #[error(transparent)]
    Rejected(#[from] Rejection),
}

impl Reader {
    /// Takes the venue's names with our symbols. Without any, it reads all instruments under their own names.
    pub fn new(profile: Arc<Profile>, symbols: impl IntoIterator<Item = (String, Symbol)>, copies: FeedBooks) -> Self {
        let instruments: HashMap<_, _> =
            symbols.into_iter().map(|(name, symbol)| (name, Instrument::new(symbol))).collect();
        let unseen = profile.read.iter().map(|rule| rule.fields.keys().cloned().collect()).collect();
        Self {
            profile,
            reads_all: instruments.is_empty(),
            instruments,
            unseen,
            books: Books::new(copies),
            now_us: 0,
            has_lost_record: false,
            records: 0,
        }
    }

    /// Forgets the previous connection.
    pub(crate) fn restart(&mut self) {
        self.instruments.values_mut().for_each(|instrument| instrument.sides = Sides::default());
        self.books.restart();
    }

    /// The number of checksums that matched.
    #[must_use]
    pub fn checksums(&self) -> u64 {
        self.books.checksums
    }

    /// Lets the next trade of each symbol say that trades may be missing.
    pub fn mark_gap(&mut self) {
        self.instruments.values_mut().for_each(|instrument| instrument.has_gap = true);
    }

    /// The same for one instrument.
    pub(crate) fn mark_gap_of(&mut self, name: &str) {
        if let Some(instrument) = self.instruments.get_mut(name) {
            instrument.has_gap = true;
        }
    }

    /// The fields of a rule that no record has had so far. Their paths may be wrong.
    #[must_use]
    pub fn unseen_fields(&self, rule: usize) -> &[String] {
        &self.unseen[rule]
    }

    /// Reads a text or binary message, in a time that is linear in its size.
    pub fn read(&mut self, message: &[u8], now_us: i64, emit: &mut dyn FnMut(Event<'_>)) {
        self.now_us = now_us;
        let result = if message.starts_with(GZIP_MAGIC) {
            let unpacked = Text::new(Cursor::new(message.to_vec())).and_then(|text| text.read_all(UNPACKED_BYTES_MAX));
            unpacked
                .map_err(|error| format!("cannot decompress the message: {error}"))
                .and_then(|bytes| self.read_text(&bytes, emit))
        } else {
            self.read_text(message, emit)
        };
        if std::mem::take(&mut self.records) > RECORDS_MAX {
            emit(Event::Malformed("the message has more than 100,000 records; the others are dropped"));
            self.has_lost_record = true;
            self.mark_gap();
        }
        if let Err(problem) = result {
            emit(Event::Malformed(&problem));
            self.has_lost_record = true;
        }
        if std::mem::take(&mut self.has_lost_record) && self.profile.has_books() {
            self.suspect_books(message, emit);
        }
    }

    fn read_text(&mut self, bytes: &[u8], emit: &mut dyn FnMut(Event<'_>)) -> Result<(), String> {
        let text = std::str::from_utf8(bytes).map_err(|_| "the message is not UTF-8")?;
        let text = text.trim_start_matches('\u{feff}').trim_ascii();
        if self.profile.ping.as_ref().is_some_and(|ping| ping.answer.as_deref() == Some(text)) {
            emit(Event::Ignored);
            return Ok(());
        }
        let Err(error) = self.read_json(text, emit) else { return Ok(()) };
        // `NaN` or `Infinity` in one record must not cost the others.
        quote_numbers(text)
            .and_then(|text| self.read_json(&text, emit).ok())
            .ok_or_else(|| format!("the message is not a JSON object: {error}"))
    }

    /// After an error, nothing was emitted.
    fn read_json(&mut self, text: &str, emit: &mut dyn FnMut(Event<'_>)) -> Result<(), serde_json::Error> {
        let profile = Arc::clone(&self.profile);
        if !text.starts_with('[') {
            self.read_message(&profile, &mut JsonMessage::object(text)?, text, emit);
            return Ok(());
        }
        serde_json::from_str::<IgnoredAny>(text)?;
        let mut array = JsonMessage::array(text);
        let mut conditions = profile
            .read
            .iter()
            .map(|rule| &rule.when)
            .chain(profile.ignore.iter())
            .chain(profile.error.iter().map(|error| &error.when))
            .chain(profile.reply.iter().map(|reply| &reply.when))
            .chain(profile.login.iter().filter_map(|login| login.accepted.as_ref()));
        if conditions.any(|when| !when.is_empty() && when.matches(&mut array)) {
            self.read_message(&profile, &mut array, text, emit);
            return Ok(());
        }
        for element in json_elements(text) {
            match JsonMessage::object(element) {
                Ok(mut message) => self.read_message(&profile, &mut message, element, emit),
                Err(_) => {
                    emit(Event::Malformed("an element of the array is not a JSON object"));
                    self.has_lost_record = true;
                }
            }
        }
        Ok(())
    }

    fn read_message<'a>(
        &mut self,
        profile: &'a Profile,
        message: &mut JsonMessage<'a>,
        text: &str,
        emit: &mut dyn FnMut(Event<'_>),
    ) {
        if let Some(error) = profile.error.iter().find(|error| error.when.matches(message)) {
            let parts: Vec<_> = error.text.iter().filter_map(|path| message.find(path)).map(json_text).collect();
            let explanation = parts.join(": ");
            let explanation = if explanation.is_empty() { text } else { &explanation };
            // Many venues answer like this when the feed repeats the subscription of a quiet symbol.
            let is_harmless = explanation.to_ascii_lowercase().contains("already subscribed");
            return emit(if is_harmless { Event::Ignored } else { Event::Error(explanation) });
        }
        if let Some(event) = control(profile, message) {
            return emit(event);
        }
        let mut is_matched = false;
        let mut has_book = false;
        for (number, rule) in profile.read.iter().enumerate() {
            if !(has_book && rule.is_book()) && rule.when.matches(message) {
                has_book |= rule.is_book() && rule.keep.is_empty();
                is_matched = true;
                self.read_records(number, rule, message, emit);
            }
        }
        if !is_matched {
            emit(Event::Unmatched(text));
        }
    }

    fn read_records<'a>(
        &mut self,
        number: usize,
        rule: &'a Rule,
        message: &mut JsonMessage<'a>,
        emit: &mut dyn FnMut(Event<'_>),
    ) {
        let captured = rule.when.symbol(message);
        let is_complete = message.for_each(rule.each.as_deref(), &mut |source| {
            if !rule.keep.matches(source) {
                return emit(Event::Ignored);
            }
            self.records += 1;
            if self.records > RECORDS_MAX {
                return;
            }
            self.unseen[number].retain(|name| !rule.finds(name, source));
            let result = if rule.is_book() {
                self.read_book(number, rule, source, captured.as_deref(), emit)
            } else {
                self.read_quote(rule, source, captured.as_deref())
                    .map(|quote| emit(Event::Record { rule: number, quote }))
            };
            match result {
                Ok(()) => {}
                Err(Unread::Rejected(rejection)) => emit(self.reject(number, rejection)),
                Err(other @ Unread::OtherSymbol(_)) => emit(Event::Unmatched(&other.to_string())),
            }
        });
        if !is_complete {
            emit(self.reject(number, Rejection::MissingField("the message has nothing at the path in `each`")));
        }
    }

    fn reject(&mut self, rule: usize, rejection: Rejection) -> Event<'static> {
        self.has_lost_record |= self.profile.read[rule].is_book();
        Event::Rejected { rule, rejection }
    }

    fn read_quote<'a>(
        &mut self,
        rule: &'a Rule,
        source: &mut JsonMessage<'a>,
        captured: Option<&str>,
    ) -> Result<Quote, Unread> {
        let mut record = Record::read(rule, source)?;
        let instrument = self.instrument(record.get("symbol").or(captured))?;
        record.complete(rule, &instrument.sides);
        if rule.consecutive_ids {
            instrument.note_trade_id(record.get("trade").and_then(|id| parse_whole(id.as_bytes())));
        }
        let mut quote =
            record.into_quote(&instrument.symbol).inspect_err(|_| instrument.has_gap |= rule.has("trade"))?;
        instrument.sides = quote.sides().copied().unwrap_or(instrument.sides);
        if quote.trade().is_some_and(|terms| terms.action == TradeAction::New)
            && std::mem::take(&mut instrument.has_gap)
        {
            mark_gap(&mut quote);
        }
        Ok(quote)
    }

    fn instrument(&mut self, name: Option<&str>) -> Result<&mut Instrument, Unread> {
        let name = name.filter(|name| (1..=NAME_BYTES_MAX).contains(&name.len()));
        let name = name.ok_or(Rejection::MissingField("a record needs a symbol of 1 to 256 bytes"))?;
        if self.reads_all && !self.instruments.contains_key(name) {
            self.instruments.insert(name.to_owned(), Instrument::new(Symbol::new(name).map_err(Rejection::from)?));
        }
        self.find_in_any_case(name).ok_or_else(|| Unread::OtherSymbol(name.to_owned()))
    }

    /// Some venues take names in one case, and answer in the other.
    fn find_in_any_case(&mut self, name: &str) -> Option<&mut Instrument> {
        if self.instruments.contains_key(name) {
            return self.instruments.get_mut(name);
        }
        let spellings = [name.to_ascii_lowercase(), name.to_ascii_uppercase()];
        let known = spellings.iter().find(|name| self.instruments.contains_key(*name))?;
        self.instruments.get_mut(known)
    }
}

/// The event of a message that is about the connection.
fn control<'a>(profile: &'a Profile, message: &mut JsonMessage<'a>) -> Option<Event<'static>> {
    if profile.login.as_ref().and_then(|login| login.accepted.as_ref()).is_some_and(|when| when.matches(message)) {
        return Some(Event::LoggedIn);
    }
    if let Some(reply) = profile.reply.as_ref().filter(|reply| reply.when.matches(message)) {
        let value = reply.value.as_ref().and_then(|path| message.find(path)).unwrap_or("null");
        return Some(Event::Reply(reply.text.fill(&|_| value.to_owned())));
    }
    profile.ignore.iter().any(|when| when.matches(message)).then_some(Event::Ignored)
}
