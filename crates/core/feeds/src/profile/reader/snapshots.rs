//! Asks for the snapshots that a profile fetches over HTTP, and applies them.

use percent_encoding::percent_decode_str;
use tickwire_quotes::{Quote, invalid_book};
use tokio::sync::mpsc;

use super::Reader;
use crate::{books::BookFault, profile::event::Event, snapshots::Request, venue_depth::Depth};

impl Reader {
    /// Reads a recorded response, if `url` is the address of a snapshot.
    pub fn read_response(&mut self, url: &str, body: &[u8], emit: &mut dyn FnMut(Event<'_>)) {
        let Some((rule, _)) = self.profile.snapshot_rule() else { return };
        let Some(name) = self.profile.name_in_url(url) else {
            return emit(Event::Unmatched("a response from another address than request.url"));
        };
        let name = percent_decode_str(name).decode_utf8_lossy();
        match self.profile.parse_snapshot(&name, body) {
            Ok(snapshot) => self.read_snapshot(&name, snapshot, emit),
            Err(rejection) => emit(Event::Rejected { rule, rejection }),
        }
    }

    /// Asks for a snapshot without waiting for a delta. `is_interrupted` says that deltas may be missed from now on.
    pub(crate) fn want_snapshot(&mut self, name: &str, is_interrupted: bool) {
        let Some(instrument) = self.instruments.get(name) else { return };
        if is_interrupted {
            self.books.note_loss(&instrument.symbol);
        }
        if let Some(sync) = self.books.sync(&instrument.symbol) {
            sync.want_snapshot();
        }
    }

    /// The subscription of a book has brought no delta, so nothing has asked for its snapshot.
    pub(crate) fn note_quiet_book(&mut self, name: &str) {
        if let Some(instrument) = self.instruments.get(name) {
            self.books.note_quiet(&instrument.symbol);
        }
    }

    /// Sends the request for an instrument if it is due, or applies its answer.
    pub(crate) fn poll_snapshot(
        &mut self,
        name: &str,
        requests: &mpsc::Sender<Request>,
        emit: &mut dyn FnMut(Event<'_>),
    ) {
        match self.instruments.get(name).and_then(|it| self.books.sync(&it.symbol)?.poll(name, requests)) {
            Some(Ok(snapshot)) => self.read_snapshot(name, snapshot, emit),
            Some(Err(problem)) => emit(Event::FetchFailed(&problem)),
            None => {}
        }
    }

    fn read_snapshot(&mut self, name: &str, snapshot: Depth, emit: &mut dyn FnMut(Event<'_>)) {
        let Ok(symbol) = self.instrument(Some(name)).map(|instrument| instrument.symbol.clone()) else { return };
        let Some((number, rule)) = self.profile.snapshot_rule() else { return };
        let mut records = Vec::new();
        match self.books.join(rule, &symbol, snapshot, &mut records) {
            Ok(()) => {
                // The time of a response says nothing about the delay of the connection.
                emit(Event::Book { symbol, ts: None });
                self.publish_book(number, name, records.last().and_then(Quote::ts), records, emit);
            }
            Err(BookFault::Gap) => {
                let rejection = invalid_book(format!("the snapshot of {name} is older than its deltas"));
                emit(Event::Rejected { rule: number, rejection });
            }
            Err(fault) => emit(self.books.invalidate(&symbol, fault.label(), records)),
        }
    }
}
