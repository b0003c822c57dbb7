//! Tick logs as the source of `tickwire replay`.

use std::{
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use smol_str::{SmolStr, format_smolstr};
use tickwire_feeds as feed;
use tickwire_feeds::replay::{BadInput, Problem, Problems, Replay, ReplayConfig, TickSource};
use tickwire_market::{
    LastTrade, Quote, QuoteFields, Rejection, Symbol, Tick, TickKind, TradeAction, TradeTerms, TradeTick,
};

use crate::log::{GapCause, LogDirectory, LogRead, LogReader, Position};

/// Longer pauses are shortened to this, because the node may have been down for days.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// The pause before the logs start again.
const PASS_PAUSE: Duration = Duration::from_secs(1);

/// Creates a replay of logs. Their ticks are merged by the time of their acceptance, so the logs of all nodes play as
/// one market.
///
/// `renamed` has the symbols that are published under another name.
#[must_use]
pub fn replay_logs(logs: Vec<LogDirectory>, config: &ReplayConfig, renamed: Vec<(String, Symbol)>) -> Replay {
    let total = logs.iter().map(|log| log.positions().end - log.positions().start).sum();
    let source = Playback::new(logs, config.clone(), renamed);
    let done = Arc::clone(&source.done);
    Replay::of_source(source, config, done, total)
}

struct Playback {
    tracks: Vec<LogTrack>,
    config: ReplayConfig,
    renamed: Vec<(String, Symbol)>,
    /// The number of positions that were read.
    done: Arc<AtomicU64>,
    problems: Problems,
    passes: u64,
    has_played_in_pass: bool,
    /// The time in the playback, and the latest time at which a played tick was accepted.
    at: Duration,
    accepted_us: Option<i64>,
}

impl Playback {
    fn new(logs: Vec<LogDirectory>, config: ReplayConfig, renamed: Vec<(String, Symbol)>) -> Self {
        Self {
            tracks: logs.into_iter().map(LogTrack::new).collect(),
            config,
            renamed,
            done: Arc::default(),
            problems: Problems::default(),
            passes: 0,
            has_played_in_pass: false,
            at: Duration::ZERO,
            accepted_us: None,
        }
    }

    /// The earliest of the next ticks of all logs, with the index of its log.
    fn take_earliest(&mut self) -> Option<(usize, Tick)> {
        for index in 0..self.tracks.len() {
            while let Some((kind, what)) = self.tracks[index].fill(&self.done) {
                self.report(index, kind, what);
            }
        }
        let next = |(index, track): (usize, &LogTrack)| Some((track.ticks.as_slice().first()?.accepted_us, index));
        let (_, index) = self.tracks.iter().enumerate().filter_map(next).min()?;
        Some((index, self.tracks[index].ticks.next()?))
    }

    fn report(&mut self, track: usize, kind: BadInput, what: String) {
        if self.passes == 0 {
            let file = self.tracks[track].log.path().display().to_string().into();
            self.problems.reported.push(Problem { file, line: 0, kind, what });
            self.problems.total += 1;
        }
    }

    /// Returns `false` if the playback is over.
    fn begin_next_pass(&mut self) -> bool {
        self.passes += 1;
        if !self.config.repeat || !std::mem::take(&mut self.has_played_in_pass) {
            return false;
        }
        self.tracks = std::mem::take(&mut self.tracks).into_iter().map(|track| LogTrack::new(track.log)).collect();
        self.at += PASS_PAUSE;
        self.accepted_us = None;
        true
    }

    fn advance_to(&mut self, accepted_us: i64) {
        let latest = self.accepted_us.get_or_insert(accepted_us);
        if accepted_us > *latest {
            self.at += Duration::from_micros(accepted_us.abs_diff(*latest)).min(PAUSE_MAX);
            *latest = accepted_us;
        }
    }

    /// The symbol under which a tick is published. `None` if it is not played.
    fn symbol_of(&self, tick: &Tick) -> Option<Symbol> {
        let renamed = self.renamed.iter().find(|(name, _)| name.eq_ignore_ascii_case(tick.symbol.as_str()));
        let symbol = renamed.map_or(&tick.symbol, |(_, symbol)| symbol);
        let is_wanted = self.config.only.is_empty() || self.config.only.contains(symbol);
        // A tick without a sequence number was a duplicate or late, and changed nothing.
        (is_wanted && tick.stamp.seq > 0 && !tick.is_copy()).then(|| symbol.clone())
    }
}

impl TickSource for Playback {
    fn next_tick(&mut self) -> Option<feed::Tick> {
        loop {
            let Some((track, tick)) = self.take_earliest() else {
                if self.begin_next_pass() {
                    continue;
                }
                return None;
            };
            let Some(symbol) = self.symbol_of(&tick) else { continue };
            self.advance_to(tick.accepted_us);
            // With its `pseq`, the market would take the tick for a duplicate.
            match quote_of(Tick { mark: None, ..tick }, symbol, self.passes) {
                Ok(quote) => {
                    self.has_played_in_pass = true;
                    return Some(feed::Tick { at: self.at, event: self.at, quote });
                }
                Err(rejection) => self.report(track, BadInput::Line, rejection.to_string()),
            }
        }
    }

    fn take_problems(&mut self) -> Problems {
        std::mem::take(&mut self.problems)
    }

    fn passes(&self) -> u64 {
        self.passes
    }
}

struct LogTrack {
    log: LogDirectory,
    /// `None` after the end or an error.
    reader: Option<LogReader>,
    ticks: std::vec::IntoIter<Tick>,
}

impl LogTrack {
    fn new(log: LogDirectory) -> Self {
        Self { reader: Some(log.reader(log.positions().start)), log, ticks: Vec::new().into_iter() }
    }

    /// Reads further ticks if none is left. Stops at a problem and returns it.
    fn fill(&mut self, done: &AtomicU64) -> Option<(BadInput, String)> {
        let reader = self.reader.as_mut().filter(|_| self.ticks.as_slice().is_empty())?;
        let before = reader.position();
        let read = reader.read(usize::MAX, Position::MAX);
        done.fetch_add(reader.position() - before, Ordering::Relaxed);
        match read {
            Ok(LogRead::Ticks { ticks, .. }) => self.ticks = ticks.into_iter(),
            Ok(LogRead::End) => self.reader = None,
            Ok(LogRead::Gap(gap)) => {
                let kind = if gap.cause == GapCause::Damaged { BadInput::Unreadable } else { BadInput::Skipped };
                return Some((kind, gap.to_string()));
            }
            Err(error) => {
                self.reader = None;
                return Some((BadInput::Unreadable, error.to_string()));
            }
        }
        None
    }
}

/// The quote or trade that gives this tick again. A quote has no `id`, because the market would take it for a
/// duplicate.
pub fn quote_of(tick: Tick, symbol: Symbol, pass: u64) -> Result<Quote, Rejection> {
    let values = match tick.kind {
        TickKind::Quote { sides, last } => QuoteFields::of_values(symbol, sides, last),
        TickKind::Trade(TradeTick { price, size, .. }) => {
            QuoteFields::of_values(symbol, None, Some(LastTrade { price, size }))
        }
    };
    let mut fields =
        QuoteFields { ts: tick.ts.or(Some(tick.accepted_us)), source: tick.source, mark: tick.mark, ..values };

    match tick.kind {
        TickKind::Quote { .. } => Quote::new(fields),
        TickKind::Trade(trade) => {
            if trade.action != TradeAction::New {
                // The market orders the changes of a trade by their own times.
                fields.ts = Some(tick.accepted_us);
            }
            let TradeTick { action, auction, side, effect, .. } = trade;
            let terms = TradeTerms { action, auction, side, effect: Some(effect), ..TradeTerms::default() };
            Quote::new_trade(fields, tick.id.map(|id| id_in_pass(id, pass)), terms)
        }
    }
}

/// Gives a trade a new id in each pass, because the market would otherwise drop it as a duplicate.
fn id_in_pass(id: SmolStr, pass: u64) -> SmolStr {
    if pass == 0 {
        return id;
    }
    let longer = format_smolstr!("{id}/{pass}");
    if longer.len() <= TradeTerms::ID_BYTES_MAX {
        return longer;
    }
    format_smolstr!("{:016x}/{pass}", BuildHasherDefault::<DefaultHasher>::default().hash_one(&id))
}

#[cfg(test)]
mod tests {
    use tickwire_market::{TickRecorder as _, TradeEffect, TradeTick};

    use super::*;
    use crate::log::{TickLog, TickLogConfig, fixtures::quote_tick};

    fn log_with(directory: &std::path::Path, ticks: Vec<Tick>) -> LogDirectory {
        TickLog::open(TickLogConfig::new(directory), Arc::default()).unwrap().record(ticks);
        LogDirectory::open(directory).unwrap()
    }

    #[test]
    fn logs_are_merged_by_time_and_repeated_with_new_trade_ids() {
        let directory = tempfile::tempdir().unwrap();
        let trade = TradeTick {
            price: "2".parse().unwrap(),
            size: None,
            side: None,
            effect: TradeEffect::All,
            action: TradeAction::New,
            auction: None,
        };
        let trade = Tick { kind: TickKind::Trade(trade), id: Some("t".into()), ..quote_tick("B", 3_600_000_000) };
        let logs = vec![
            log_with(&directory.path().join("a"), vec![quote_tick("A", 0), quote_tick("A", 1), quote_tick("A", 9)]),
            log_with(&directory.path().join("b"), vec![quote_tick("B", 5), quote_tick("C", 6), trade]),
        ];
        let only = ["A", "RENAMED"].map(|name| Symbol::new(name).unwrap());
        let config = ReplayConfig { repeat: true, only: only.to_vec(), ..ReplayConfig::new(Vec::new()) };
        let mut playback = Playback::new(logs, config, vec![("b".to_owned(), only[1].clone())]);
        let played: Vec<_> = std::iter::from_fn(|| playback.next_tick())
            .map(|tick| {
                format!(
                    "{} {} {}",
                    tick.at.as_micros(),
                    tick.quote.symbol(),
                    tick.quote.id().map_or("-", |id| id.as_str())
                )
            })
            .take(8)
            .collect();
        assert_eq!(played[..5], ["0 A -", "4 RENAMED -", "8 A -", "60000008 RENAMED t", "61000008 A -"]);
        assert_eq!(played[7], "121000016 RENAMED t/1");
    }

    #[test]
    fn longest_ids_stay_valid_and_distinct_in_further_passes() {
        let id = |last: char, pass| id_in_pass(format_smolstr!("{}{last}", "x".repeat(119)), pass);
        let ids = [id('a', 0), id('a', 1), id('b', 1), id('a', 2)];
        assert!(ids.iter().all(|id| id.len() <= TradeTerms::ID_BYTES_MAX));
        assert_eq!(std::collections::HashSet::from(ids.clone()).len(), 4);
        assert_eq!(id('a', 1), ids[1], "a correction must find its trade");
    }
}
