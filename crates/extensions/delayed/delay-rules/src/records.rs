//! Turns the ticks of live symbols into the records of their delayed copies. Pure.

use std::time::Duration;

use tickwire_market::{
    Delays, NoteReader, Noted, PublisherMark, Quote, QuoteFields, Rejection, Symbol, Tick, copy_publisher,
};
use tickwire_sinks::{
    log::{LogId, Position},
    playback::quote_of,
};

use super::DelayedTick;

/// A tick as its log has it.
#[derive(Debug, Clone)]
pub struct LoggedTick {
    /// The id of the node's run that wrote it. Together with the position, it identifies the tick.
    pub run: LogId,
    /// Its position.
    pub position: Position,
    /// The tick.
    pub tick: Tick,
}

/// The ticks that a reader could not turn into records.
#[derive(Debug, Default)]
pub struct Losses {
    /// The number of ticks that the log no longer has.
    pub missing: u64,
    /// The number of ticks whose symbol is too long for a copy.
    pub unnamed: u64,
    /// Whether the published ticks have just reached a place at which some are missing.
    pub has_reached_hole: bool,
}

/// Reads the ticks of one log that have the same delay.
#[derive(Debug)]
pub struct CopyRecords {
    delays: Delays,
    delay: Duration,
    notes: NoteReader,
}

impl CopyRecords {
    /// For the symbols that have this delay.
    #[must_use]
    pub fn new(delays: Delays, delay: Duration) -> Self {
        Self { delays, delay, notes: NoteReader::default() }
    }

    /// Notes that the next tick does not follow the last one.
    pub(super) fn skip(&mut self) {
        self.notes = NoteReader::default();
    }

    /// Takes the next tick of the log. `None` if it gives no record, or only together with the next ones.
    pub fn read(&mut self, logged: LoggedTick, losses: &mut Losses) -> Option<DelayedTick> {
        if delay_of(&self.delays, &logged.tick) != Some(self.delay) {
            return None;
        }
        let (noted, pieces) = self.notes.read(&logged.tick)?;

        let Some(symbol) = self.delays.copy_of(logged.tick.symbol.as_str()) else {
            losses.unnamed += u64::from(matches!(noted, Noted::Tick { .. }));
            return None;
        };
        let Ok(copy) = record(&logged, &noted, symbol) else {
            losses.missing += 1;
            return None;
        };

        let trades_seq = if let Noted::Checkpoint { trades_seq, .. } = noted { trades_seq } else { 0 };
        Some(DelayedTick { position: logged.position - pieces, tick: logged.tick, copy, trades_seq })
    }
}

/// `None` if no copy needs the tick.
pub(super) fn delay_of(delays: &Delays, tick: &Tick) -> Option<Duration> {
    // A tick with prices that got no sequence number was a duplicate or late, and changed nothing.
    let has_effect = tick.stamp.seq > 0 || tick.is_without_prices();
    if has_effect { delays.of_original(tick.symbol.as_str()) } else { None }
}

fn record(logged: &LoggedTick, noted: &Noted, symbol: Symbol) -> Result<Quote, Rejection> {
    let LoggedTick { run, position, tick } = logged;
    let mark = Some(PublisherMark { publisher: copy_publisher(run.0), pseq: position + 1 });
    let without_prices = |ts| QuoteFields { ts, mark: mark.clone(), ..QuoteFields::new(symbol.clone()) };

    let (mut record, recency) = match *noted {
        Noted::Checkpoint { ref state, .. } => {
            return Quote::new_checkpoint(without_prices(Some(tick.accepted_us)), state);
        }
        Noted::Notice(notice, recency) => {
            (Quote::new_identified_notice(without_prices(Some(tick.bar_time())), notice, None), recency)
        }
        Noted::Tick { .. } if let Some(status) = tick.logged_status() => {
            return Quote::new_status(without_prices(Some(tick.accepted_us)), status);
        }
        Noted::Tick { .. } if let Some(fields) = tick.logged_fields() => {
            return Quote::with_named_fields(without_prices(Some(tick.bar_time())), fields, Quote::new);
        }
        Noted::Tick { recency, .. } => {
            let repeated = Tick { ts: Some(tick.bar_time()), mark, ..tick.clone() };
            (quote_of(repeated, symbol, 0)?, recency)
        }
    };

    record.set_recency(recency);
    if matches!(noted, Noted::Tick { follows_gap: true, .. }) {
        record.mark_gap();
    }
    Ok(record)
}
