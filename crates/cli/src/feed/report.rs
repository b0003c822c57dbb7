//! Prints and counts what a profile reads.

use std::{collections::BTreeMap, sync::Arc};

use tickwire_feeds::unstable::{Event, Profile, Reader, Secrets};
use tickwire_quotes::Symbol;

use super::TryArgs;
use crate::{
    failure::{Failure, Outcome},
    output::{self, StdoutWriter},
    wire::quote_json,
};

/// Without `--all`, this many messages of each kind are shown, each with this many characters.
const SHOWN_MAX: u64 = 10;
const SHOWN_CHARS_MAX: usize = 400;

pub(super) struct Report {
    reader: Reader,
    printer: Printer,
}

struct Printer {
    /// The name of each rule, and the number of its records.
    rules: Vec<(String, u64)>,
    /// The numbers of the other events.
    others: BTreeMap<&'static str, u64>,
    records_left: u64,
    shows_all: bool,
    secrets: Secrets,
    /// Why standard output takes no more.
    failure: Option<Failure>,
}

impl Report {
    pub(super) fn new(args: &TryArgs, profile: &Profile, symbols: BTreeMap<String, Symbol>, secrets: Secrets) -> Self {
        let printer = Printer {
            rules: profile.rule_names().map(|name| (name.to_owned(), 0)).collect(),
            others: BTreeMap::new(),
            records_left: args.count.unwrap_or(u64::MAX),
            shows_all: args.all,
            secrets,
            failure: None,
        };
        Self { reader: Reader::new(Arc::new(profile.clone()), symbols), printer }
    }

    pub(super) fn read(&mut self, place: &str, message: &[u8]) {
        let mut out = StdoutWriter::stdout();
        self.reader.read(message, &mut |event| self.printer.print(place, event, &mut out));
        if let Err(failure) = out.flush() {
            self.printer.failure = Some(failure);
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.printer.is_done()
    }

    /// Prints the summary.
    pub(super) fn finish(self) -> Outcome {
        let Printer { rules, others, failure, .. } = self.printer;
        failure.map_or(Ok(()), Err)?;
        for (number, (name, _)) in rules.iter().enumerate().filter(|(_, (_, count))| *count > 0) {
            for field in self.reader.unseen_fields(number) {
                output::print_warning(format!("no record of {name} had {field}; check its path"));
            }
        }
        let counts = rules
            .iter()
            .map(|(name, count)| (name.as_str(), *count))
            .chain(others.iter().map(|(kind, count)| (*kind, *count)));
        output::print_info(counts.map(|(name, count)| format!("{name}: {count}")).collect::<Vec<_>>().join(", "));
        if rules.iter().all(|(_, count)| *count == 0) {
            return Err(Failure::failed("the profile has read no record"));
        }
        Ok(())
    }
}

impl Printer {
    fn is_done(&self) -> bool {
        self.records_left == 0 || self.failure.is_some()
    }

    fn print(&mut self, place: &str, event: Event<'_>, out: &mut StdoutWriter) {
        match event {
            _ if self.is_done() => {}
            Event::Record { rule, quote } => {
                self.rules[rule].1 += 1;
                self.records_left -= 1;
                self.failure = out.json(&quote_json(&quote)).err();
            }
            Event::Rejected { rule, rejection } => {
                // The explanation has the start of a value, and a part of a secret cannot be recognised.
                let why = if self.secrets == Secrets::default() {
                    rejection.to_string()
                } else {
                    rejection.code().to_owned()
                };
                let text = format!("{}: {why}", self.rules[rule].0);
                self.note(place, "rejected", &text);
            }
            Event::Malformed(text) => self.note(place, "malformed", text),
            Event::Error(text) => self.note(place, "venue error", text),
            Event::Unmatched(text) => self.note(place, "unmatched", text),
            Event::Reply(text) => self.note(place, "reply", &text),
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
