//! Turns the messages of one connection into events.

mod book_records;
mod instrument;
mod snapshots;

use std::{collections::HashMap, io::Cursor, sync::Arc};

use serde::de::IgnoredAny;
use tickwire_quotes::{JsonMessage, Rejection, Symbol, json_elements, json_text, quote_numbers, text::Text};

use self::instrument::Instrument;
use super::{Profile, books::Books, event::Event, order::TradeOrder, record::Record, rule::Rule};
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
        let instruments: HashMap<_, _> = symbols
            .into_iter()
            .map(|(name, symbol)| (name.clone(), Instrument::new(profile.scale(&name, Some(&symbol)), symbol)))
            .collect();
        let fields = |rule: &Rule| rule.fields.keys().filter(|_| rule.request.is_none()).cloned().collect();
        let unseen = profile.read.iter().map(fields).collect();
        let fetched_depth = profile.snapshot_rule().map(|(_, rule)| rule.depth.map_or(usize::MAX, usize::from));
        Self {
            profile,
            reads_all: instruments.is_empty(),
            instruments,
            unseen,
            books: Books::new(copies, fetched_depth),
            now_us: 0,
            has_lost_record: false,
            records: 0,
        }
    }

    /// Forgets the previous connection.
    pub(crate) fn restart(&mut self) {
        self.instruments.values_mut().for_each(Instrument::restart);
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

    /// A warning if an instrument lacks a factor for its prices or sizes.
    #[must_use]
    pub fn missing_factor(&self) -> Option<String> {
        self.instruments.keys().filter_map(|name| self.profile.missing_factor(name)).min()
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
            if !(has_book && rule.is_book()) && rule.matches(message) {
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
        let mut records = Vec::new();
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
                Record::read(rule, source).map(|record| records.push(record)).map_err(Unread::from)
            };
            if let Err(unread) = result {
                self.report(number, unread, emit);
            }
        });
        if rule.has("trade") && rule.order.unwrap_or_else(|| TradeOrder::of(&records)) == TradeOrder::NewestFirst {
            records.reverse();
        }
        for record in records {
            if let Err(unread) = self.read_quote(number, rule, record, captured.as_deref(), emit) {
                self.report(number, unread, emit);
            }
        }
        if !is_complete {
            self.report(number, Rejection::MissingField("the message has nothing at the path in `each`").into(), emit);
        }
    }

    fn report(&mut self, rule: usize, unread: Unread, emit: &mut dyn FnMut(Event<'_>)) {
        let Unread::Rejected(rejection) = unread else { return emit(Event::Unmatched(&unread.to_string())) };
        self.has_lost_record |= self.profile.read[rule].is_book();
        emit(Event::Rejected { rule, rejection });
    }

    fn read_quote(
        &mut self,
        number: usize,
        rule: &Rule,
        mut record: Record<'_>,
        captured: Option<&str>,
        emit: &mut dyn FnMut(Event<'_>),
    ) -> Result<(), Unread> {
        let names = self.profile.field_names.clone();
        let resuming_rule = self.profile.resuming_rule();
        let instrument = self.instrument(record.get("symbol").or(captured))?;
        if let Some(word) = record.take_unknown_status() {
            emit(Event::UnknownStatus { rule: number, word: &word });
        }

        let quote = instrument.read(rule, &mut record, &names).inspect_err(|rejection| {
            instrument.has_gap |= rule.has("trade");
            if let Some(notice) = record.refusal(&instrument.symbol, rejection) {
                emit(Event::Notice(notice));
            }
        })?;
        let resumption = resuming_rule.and_then(|rule| Some((rule, instrument.resumption(quote.as_ref()?)?)));
        emit(quote.map_or(Event::Ignored, |quote| Event::Record { rule: number, quote }));
        if let Some((rule, quote)) = resumption {
            emit(Event::Record { rule, quote });
        }
        Ok(())
    }

    fn instrument(&mut self, name: Option<&str>) -> Result<&mut Instrument, Unread> {
        let name = name.filter(|name| (1..=NAME_BYTES_MAX).contains(&name.len()));
        let name = name.ok_or(Rejection::MissingField("a record needs a symbol of 1 to 256 bytes"))?;
        if self.reads_all && !self.instruments.contains_key(name) {
            let symbol = Symbol::new(name).map_err(Rejection::from)?;
            self.instruments.insert(name.to_owned(), Instrument::new(self.profile.scale(name, Some(&symbol)), symbol));
        }
        find_in_any_case(&mut self.instruments, name).ok_or_else(|| Unread::OtherSymbol(name.to_owned()))
    }
}

/// Some venues take names in one case, and answer in the other.
fn find_in_any_case<'a>(instruments: &'a mut HashMap<String, Instrument>, name: &str) -> Option<&'a mut Instrument> {
    if instruments.contains_key(name) {
        return instruments.get_mut(name);
    }
    let spellings = [name.to_ascii_lowercase(), name.to_ascii_uppercase()];
    let known = spellings.iter().find(|name| instruments.contains_key(*name))?;
    instruments.get_mut(known)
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
