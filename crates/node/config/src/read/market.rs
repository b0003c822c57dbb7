//! `[market]` and `[trades]`: how symbols, their updates and their trades are stored, and how updates are sent to sockets.

use std::{path::PathBuf, time::Duration};

use tickwire_channels::WorkersConfig;
use tickwire_market::{
    AttractionConfig, FieldNames, InstrumentColumns, InstrumentsFile, MarketConfig, OutOfOrder, SignedSymbols, Symbol,
    Symbols, TradesConfig,
};

use super::{DAY, millis, secs};
use crate::{
    instruments::{read_instruments, report},
    reader::Section,
    sections::DeliveryConfig,
    values::Size,
};

/// The defaults are those of the crate `tickwire-market`.
pub(super) fn market(s: &Section<'_>) -> MarketConfig {
    let default = MarketConfig::default();
    let million = 1_000_000;
    let lateness = [("reject", OutOfOrder::Reject), ("accept", OutOfOrder::Accept)];
    MarketConfig {
        symbols: symbols(s),
        symbols_max: s.between("symbols_max", default.symbols_max, 1, 100 * million),
        shards: s.auto("shards", 1, 1_024).unwrap_or_else(shards_for_cores),
        ring: s.between("ring", default.ring, 1, million),
        ring_age: s.between("ring_age", default.ring_age, millis(100), DAY),
        ring_bytes: s.between("ring_bytes", Size(default.ring_bytes), Size(64 << 10), Size(1 << 40)).0,
        resume_max: s.between("resume_max", default.resume_max, 0, million),
        stale_after: s.between("stale_after", default.stale_after, millis(100), DAY),
        out_of_order: s.choice("out_of_order", default.out_of_order, &lateness),
        ts_ahead_max: s.between("ts_ahead_max", default.ts_ahead_max, Duration::ZERO, 366 * DAY),
        ids_max: s.between("dedupe_ids", default.ids_max, 0, 100 * million),
        ids_age: s.between("dedupe_age", default.ids_age, secs(1), DAY),
        batch_max: s.between("batch_max", default.batch_max, 1, million),
        // `store.keep` decides.
        forget_after: None,
        // Not configurable.
        owner_timeout: default.owner_timeout,
    }
}

/// `market.instruments`.
pub(super) struct InstrumentsSetting {
    pub(super) path: PathBuf,
    pub(super) file: InstrumentsFile,
}

pub(super) fn instruments(s: &Section<'_>) -> Option<InstrumentsSetting> {
    const KEY: &str = "instruments";
    const COLUMNS: &str = "instrument_columns";
    let path = s.option::<PathBuf>(KEY);
    let columns = InstrumentColumns::new(&s.string_map(COLUMNS)).map_err(|message| s.problem(COLUMNS, message));
    let (path, columns) = path.zip(columns.ok().filter(|_| s.is_valid(COLUMNS)))?;
    let file = read_instruments(&path, &columns).map_err(|message| s.problem(KEY, message)).unwrap_or_default();
    for warning in report(&path, &file) {
        s.warn(KEY, warning);
    }
    Some(InstrumentsSetting { path, file })
}

pub(super) fn field_names(s: &Section<'_>) -> FieldNames {
    const KEY: &str = "fields";
    let declared: Vec<String> = s.value(KEY, Vec::new());
    let names = FieldNames::new(&declared);
    names.map_err(|message| s.problem(KEY, message)).unwrap_or_default().with_signed(signed(s))
}

fn signed(s: &Section<'_>) -> SignedSymbols {
    const KEY: &str = "signed";
    let patterns: Vec<String> = s.value(KEY, Vec::new());
    SignedSymbols::new(&patterns).map_err(|message| s.problem(KEY, message)).unwrap_or_default()
}

pub(super) fn attract_max(s: &Section<'_>) -> usize {
    s.between("attract_max", AttractionConfig::default().symbols_max, 0, 100_000_000)
}

pub(super) fn trades(s: &Section<'_>) -> TradesConfig {
    let mut trades = TradesConfig::default();
    // All trades of a symbol move in one request.
    let most = 200_000;
    let min = s.between("remembered_min", trades.remembered_min, 1, most);
    let max = s.between("remembered_max", trades.remembered_max, 1, most);
    if max < min && s.is_valid("remembered_min") && s.is_valid("remembered_max") {
        s.problem("remembered_max", format!("is below {}; raise it to {min} or more", s.key("remembered_min")));
    }
    trades.remembered_min = min;
    trades.remembered_max = max;
    trades.age = s.between("remembered_age", trades.age, secs(1), DAY);
    trades.bytes_max = s.between("memory", Size(trades.bytes_max), Size(1 << 20), Size(1 << 40)).0;
    trades
}

fn symbols(s: &Section<'_>) -> Symbols {
    let open = s.choice("symbols", true, &[("open", true), ("listed", false)]);
    let listed: Vec<Symbol> = s.value("listed", Vec::new());
    if open && s.is_valid("symbols") && !listed.is_empty() {
        s.problem("listed", format!("is not used while {} is \"open\"; set that to \"listed\"", s.key("symbols")));
    }
    if !open && s.is_valid("listed") && listed.is_empty() {
        s.problem("symbols", format!("is \"listed\", but {} is empty; add the symbols there", s.key("listed")));
    }
    if open { Symbols::Open } else { Symbols::Listed(listed.into_iter().collect()) }
}

pub(super) fn delivery(s: &Section<'_>) -> DeliveryConfig {
    let default = WorkersConfig::default();
    DeliveryConfig {
        conflate_after: s.between("conflate_after", default.conflate_after, Duration::ZERO, secs(60)),
        join_deadline: s.between("join_deadline", default.join_timeout, millis(10), secs(60)),
    }
}

/// With more shards, publishers wait less for each other, but each batch is cut into smaller parts. Each shard also has only its share
/// of the rings and of the remembered ids, so more than the default would shorten them for a busy symbol.
fn shards_for_cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from).min(MarketConfig::default().shards)
}
