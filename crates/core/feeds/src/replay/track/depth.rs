//! The book records of a track.

use std::sync::Arc;

use smol_str::SmolStr;
use tickwire_quotes::Quote;

use super::{Problems, Track};
use crate::Tick;
use crate::replay::books::Snapshots;
use crate::replay::message::Content;
use crate::replay::reader::Reader;
use crate::replay::recording::Layout;
use crate::replay::{BadInput, Problem};

/// How many messages of a file are searched for a second instrument.
const SEARCHED_MAX: u64 = 2_000;

const UNNAMED: &str =
    "the depth names no instrument, and the recording has several or none; add \"symbol\" to the message";

impl Track {
    /// Also plays the depth of recorded streams.
    pub(in crate::replay) fn read_depth(&mut self) {
        self.content = Content::PricesAndDepth;
    }

    /// Queues the ticks that a book record leads to.
    pub(super) fn join(&mut self, record: Quote) -> Result<(), String> {
        let (at, _) = self.clock.position();
        let snapshots = self.snapshots();
        let mut records = Vec::new();
        let result = self.books.push(record, at, snapshots, &mut records);
        self.queue(records);
        result
    }

    /// Checks that the depth of a stream keeps up with this tick. After an error, the tick is queued.
    pub(super) fn check_depth(&mut self, tick: Tick) -> Result<Tick, String> {
        if tick.quote.sides().is_none() || self.snapshots() == Snapshots::InOrder {
            return Ok(tick);
        }
        let mut records = Vec::new();
        let Err(problem) = self.books.note_quote(tick.quote.symbol(), tick.at, &mut records) else { return Ok(tick) };
        self.queue(records);
        self.ready.push_back(tick);
        Err(problem)
    }

    fn snapshots(&self) -> Snapshots {
        match self.recordings[self.file].layout {
            Layout::ApiLines | Layout::ApiValues => Snapshots::InOrder,
            _ => Snapshots::Delayed,
        }
    }

    /// Without this, heartbeats would keep the books live while other tracks play.
    pub(super) fn end_books(&mut self) {
        let records = self.books.end();
        self.queue(records);
    }

    /// The event time is the receive time, because a snapshot must not be older than the delta before it.
    fn queue(&mut self, records: Vec<Quote>) {
        let (at, _) = self.clock.position();
        self.ready.extend(records.into_iter().map(|quote| Tick { at, event: at, quote }));
    }

    /// The instrument of a snapshot that names none. Its number does not tell, because all futures share one sequence.
    pub(super) fn only_instrument(&mut self) -> Result<SmolStr, String> {
        let search = || {
            let reader = Reader::open(&self.recordings[self.file], Arc::default(), self.options.usage);
            reader.ok()?.with_content(self.content).only_instrument(SEARCHED_MAX)
        };
        let name = self.instrument_of_file.get_or_init(search).clone();
        name.filter(|name| self.named_symbols.keys().all(|known| **known == **name)).ok_or_else(|| UNNAMED.to_owned())
    }

    pub(super) fn report_missing_snapshots(&self, problems: &mut Problems) {
        let mut symbols = self.books.without_snapshot();
        let Some(first) = symbols.next().filter(|_| self.pass == 0) else { return };
        let others = match symbols.count() {
            0 => String::new(),
            count => format!(" and {count} more"),
        };
        let what = format!("the depth of {first}{others} is not played, because the recording has no snapshot for it");
        let file = self.recordings[0].shown.clone();
        problems.reported.push(Problem { file, line: 0, kind: BadInput::Skipped, what });
    }
}
