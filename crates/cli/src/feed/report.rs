//! Prints and counts what a profile reads.

use std::collections::BTreeMap;

use tickwire_feeds::{Event, Profile, Reader, Secrets};
use tickwire_quotes::{BookRecord, Level, Quote, SignedSymbols};

use super::TryArgs;
use crate::{
    failure::{Failure, Outcome},
    output::{self, StdoutWriter},
    wire::quote_json,
};

/// Without `--all`, this many messages of each kind are shown, each with this many characters.
const SHOWN_MAX: u64 = 10;
const SHOWN_CHARS_MAX: usize = 400;

const STALE: &str = "stale";
const VENUE_ERROR: &str = "venue error";
const NO_SNAPSHOT: &str = "deltas without a snapshot";

pub(super) struct Report {
    /// The name of each rule, and the number of its records.
    rules: Vec<(String, u64)>,
    /// The numbers of the other events.
    others: BTreeMap<&'static str, u64>,
    records_left: u64,
    has_book: bool,
    has_crossed_book: bool,
    shows_all: bool,
    signed: SignedSymbols,
    pub(super) secrets: Secrets,
    /// Why standard output takes no more.
    failure: Option<Failure>,
}

impl Report {
    pub(super) fn new(args: &TryArgs, profile: &Profile, signed: SignedSymbols, secrets: Secrets) -> Self {
        Self {
            rules: profile.rule_names().map(|name| (name.to_owned(), 0)).collect(),
            others: BTreeMap::new(),
            records_left: args.count.unwrap_or(u64::MAX),
            has_book: false,
            has_crossed_book: false,
            shows_all: args.all,
            signed,
            secrets,
            failure: None,
        }
    }

    /// Prints the summary.
    pub(super) fn finish(self, reader: &Reader) -> Outcome {
        let Self { rules, mut others, failure, has_book, has_crossed_book, .. } = self;
        if reader.checksums() > 0 {
            others.insert("right checksums", reader.checksums());
        }
        failure.map_or(Ok(()), Err)?;
        for (number, (name, _)) in rules.iter().enumerate().filter(|(_, (_, count))| *count > 0) {
            for field in reader.unseen_fields(number) {
                output::print_warning(format!("no record of {name} had {field}; check its path"));
            }
        }
        if let Some(warning) = reader.missing_factor() {
            output::print_warning(warning);
        }
        if has_crossed_book {
            output::print_warning(
                "a book record has its best bid above its best ask; check whether the sides are swapped",
            );
        }
        let counts = rules
            .iter()
            .map(|(name, count)| (name.as_str(), *count))
            .chain(others.iter().map(|(kind, count)| (*kind, *count)));
        output::print_info(counts.map(|(name, count)| format!("{name}: {count}")).collect::<Vec<_>>().join(", "));
        if rules.iter().all(|(_, count)| *count == 0) {
            return Err(Failure::failed("the profile has read no record"));
        }
        if others.contains_key(VENUE_ERROR) {
            return Err(Failure::failed("the venue has reported an error; check the symbols and the requests"));
        }
        if others.contains_key(STALE) {
            return Err(Failure::failed("a book became stale; check the rules for books"));
        }
        if others.contains_key(NO_SNAPSHOT) && !has_book {
            return Err(Failure::failed(
                "no book has had a snapshot; check the rule that reads them, or pass --no-books",
            ));
        }
        Ok(())
    }

    pub(super) fn is_done(&self) -> bool {
        self.records_left == 0 || self.failure.is_some()
    }

    pub(super) fn print(&mut self, place: &str, event: &Event<'_>) {
        match event {
            _ if self.is_done() => {}
            Event::Record { rule, quote } => {
                self.rules[*rule].1 += 1;
                self.records_left -= 1;
                if let Some(book) = quote.book().map(BookRecord::fields) {
                    let best =
                        |side: &[Level]| side.iter().find(|level| !level.size.is_zero()).map(|level| level.price);
                    self.has_book = true;
                    self.has_crossed_book |= best(&book.bids).zip(best(&book.asks)).is_some_and(|(bid, ask)| bid > ask);
                }
                self.failure = print_record(quote, &self.signed).err();
            }
            Event::Stale { symbol, reason, records } => {
                self.failure = records.iter().try_for_each(|record| print_record(record, &self.signed)).err();
                self.note(place, STALE, &format!("{symbol}: {reason}"));
            }
            Event::Book { .. } | Event::Notice(_) => {}
            Event::NoSnapshot(_) => *self.others.entry(NO_SNAPSHOT).or_default() += 1,
            Event::Rejected { rule, rejection } => {
                // The explanation has the start of a value, and a part of a secret cannot be recognised.
                let why = if self.secrets == Secrets::default() {
                    rejection.to_string()
                } else {
                    rejection.code().to_owned()
                };
                let text = format!("{}: {why}", self.rules[*rule].0);
                self.note(place, "rejected", &text);
            }
            Event::UnknownStatus { rule, word } => {
                let text = format!("{}: {word}; add it to values.status", self.rules[*rule].0);
                self.note(place, "unknown status", &text);
            }
            Event::Malformed(text) => self.note(place, "malformed", text),
            Event::Error(text) | Event::FetchFailed(text) => self.note(place, VENUE_ERROR, text),
            Event::Unmatched(text) => self.note(place, "unmatched", text),
            Event::Reply(text) => self.note(place, "reply", text),
            Event::LoggedIn | Event::Ignored => *self.others.entry("ignored").or_default() += 1,
        }
    }

    fn note(&mut self, place: &str, kind: &'static str, text: &str) {
        let count = self.others.entry(kind).or_default();
        *count += 1;
        if self.shows_all || *count <= SHOWN_MAX {
            let chars_max = if self.shows_all { usize::MAX } else { SHOWN_CHARS_MAX };
            let text: String = self.secrets.redact(text).chars().take(chars_max).collect();
            output::print_info(format!("{place}: {kind}: {}", output::printable(&text)));
        }
    }
}

fn print_record(quote: &Quote, signed: &SignedSymbols) -> Outcome {
    let mut out = StdoutWriter::stdout();
    out.json(&quote_json(quote, signed.range_of(quote.symbol().as_str())))?;
    out.flush()
}
