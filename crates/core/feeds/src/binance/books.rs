//! The order books of one connection.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use memchr::memmem;
use reqwest::Url;
use tickwire_quotes::{Quote, Symbol};
use tickwire_timing::Throttle;
use tokio::sync::mpsc;

use crate::{
    book_ticker::MessageError,
    books::{BookFault, FeedBooks},
    connection::Burst,
    http::HttpRequest,
    metrics::count_bad_input,
    snapshots::{DepthSync, Request, SnapshotApi},
    subscriptions::Observation,
    venue_depth::{Depth, parse_delta, parse_snapshot},
};

/// The levels on a side of a snapshot. Futures allow no more, and a deeper one of the spot market counts five times.
const LEVELS: usize = 1_000;

pub(super) struct DepthApi(pub(super) Url);

impl SnapshotApi for DepthApi {
    fn request(&self, instrument: &str) -> HttpRequest {
        let mut url = self.0.clone();
        url.query_pairs_mut().append_pair("symbol", instrument).append_pair("limit", &LEVELS.to_string());
        HttpRequest { url: url.into(), ..HttpRequest::default() }
    }

    fn parse(&self, _: &str, body: &[u8]) -> Result<Depth, String> {
        parse_snapshot(body).map_err(|error| error.to_string())
    }
}

pub(super) struct StreamBooks {
    pub(super) copies: FeedBooks,
    /// The instruments whose depth the URL names, in upper case.
    instruments: BTreeMap<String, (Symbol, DepthSync)>,
    requests: mpsc::Sender<Request>,
    faults: FaultLog,
}

impl StreamBooks {
    pub(super) fn new(
        feed: Arc<str>,
        symbols: BTreeMap<String, Symbol>,
        mut copies: FeedBooks,
        requests: mpsc::Sender<Request>,
    ) -> Self {
        let mut instruments = BTreeMap::new();
        for (name, symbol) in symbols {
            copies.announce(symbol.clone());
            instruments.insert(name, (symbol.clone(), DepthSync::new(symbol, LEVELS)));
        }
        let faults = FaultLog { feed, limit: Throttle::lines_per(5, Duration::from_secs(60)) };
        Self { copies, instruments, requests, faults }
    }

    /// A connection has opened. Snapshots that were requested before are too old, and a quiet instrument sends no first delta.
    pub(super) fn begin(&mut self) {
        self.instruments.values_mut().for_each(|(_, sync)| sync.restart());
    }

    pub(super) fn want_snapshot(&mut self, name: &str) {
        if let Some((_, sync)) = self.instruments.get_mut(name) {
            sync.want_snapshot();
        }
    }

    pub(super) fn awaits_first_snapshots(&self) -> bool {
        self.instruments.values().any(|(_, sync)| sync.awaits_first_answer())
    }

    pub(super) fn note_overlap(&mut self) {
        self.instruments.values_mut().for_each(|(_, sync)| sync.note_overlap());
    }

    pub(super) fn read_delta(&mut self, message: &[u8], burst: &mut Burst) -> Result<(), MessageError> {
        let mut delta = parse_delta(message).inspect_err(|_| self.invalidate_named(message, &mut burst.quotes))?;
        let name = delta.instrument.take().unwrap_or_default();
        if let Some((symbol, sync)) = self.instruments.get_mut(name.as_str()) {
            let ts = delta.ts();
            self.faults.note(symbol, sync.read_delta(delta, &mut self.copies, &mut burst.quotes));
            burst.observations.push(match self.copies.book(symbol) {
                Some(_) => Observation::Book { symbol: symbol.clone(), ts },
                None => Observation::NoSnapshot(symbol.clone()),
            });
        }
        Ok(())
    }

    /// Applies the snapshots that have arrived, and requests those that are due.
    pub(super) fn tick(&mut self, burst: &mut Burst) {
        for (name, (symbol, sync)) in &mut self.instruments {
            let Some(Ok(snapshot)) = sync.poll(name, &self.requests) else { continue };
            let result = sync.read_snapshot(snapshot, &mut self.copies, &mut burst.quotes);
            burst.observations.extend(result.is_ok().then(|| Observation::Book { symbol: symbol.clone(), ts: None }));
            self.faults.note(symbol, result);
        }
    }

    /// Gives up the book that a malformed delta names. The next delta would show the gap too, but may come much later.
    fn invalidate_named(&mut self, message: &[u8], out: &mut Vec<Quote>) {
        for (name, (symbol, sync)) in &mut self.instruments {
            if memmem::find(message, format!("\"{name}\"").as_bytes()).is_some() {
                self.copies.invalidate(symbol, out);
                sync.restart();
            }
        }
    }
}

struct FaultLog {
    feed: Arc<str>,
    limit: Throttle,
}

impl FaultLog {
    fn note(&self, symbol: &Symbol, result: Result<(), BookFault>) {
        let Err(fault) = result else { return };
        count_bad_input(&self.feed, fault.label());
        if let Some(suppressed) = self.limit.pass(Instant::now()) {
            tracing::warn!(feed = &*self.feed, %symbol, %fault, suppressed, "a book needs a new snapshot");
        }
    }
}
