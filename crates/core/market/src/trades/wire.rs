//! Trades between nodes and in stores, as protobuf.

use bytes::Bytes;
use prost::Message as _;
use smol_str::SmolStr;
use tickwire_bars::{Head, LostTime, position_from_wire, position_to_wire};
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Stamp,
    wire::{WireError, stamp_from_wire, stamp_to_wire},
};
use tickwire_quotes::{Auction, decimal_from_wire, decimal_to_wire};

use super::{Horizon, LedgerCopy, Lineage, ReadOrder, TradePage, TradeQuery, TradeRecord, TradeRun};
use crate::{
    Quote, QuoteFields, Rejection, Since, Symbol, TradeAction, TradeEffect, TradeSide, TradeTerms,
    summary::wire::EncodedSummary, wire::symbol_from_wire,
};

/// Precedes the id of a forwarded trade. The owner ignores an id without it.
const ID_PREFIX: &str = "trade:";

/// Numbers above this are invalid, so that further trades cannot overflow them.
const SEQ_MAX: u64 = u64::MAX / 2;

/// Marks a forwarded record as a trade.
pub(crate) fn add_terms(quote: &mut pb::Quote, terms: TradeTerms) {
    if !quote.id.is_empty() {
        quote.id.insert_str(0, ID_PREFIX);
    }
    quote.has_pseq = false;
    quote.action = action_to_wire(terms.action);
    quote.side = side_to_wire(terms.side);
    quote.auction = auction_to_wire(terms.auction);
    quote.follows_gap = terms.follows_gap;
    quote.effect = terms.effect.map_or(0, effect_to_wire);
}

/// Validates a forwarded trade. `names` are the fields `action`, `side`, `effect` and `auction`.
pub(crate) fn trade_from_wire(
    fields: QuoteFields,
    id: &str,
    names: [i32; 4],
    follows_gap: bool,
) -> Result<Quote, Rejection> {
    let [action, side, effect, auction] = names;
    let unknown = || Rejection::invalid_trade("the owner does not know the action or the effect; upgrade all nodes");
    let terms = TradeTerms {
        action: action_from_wire(action).ok_or_else(unknown)?,
        follows_gap,
        auction: auction_from_wire(auction),
        side: side_from_wire(side),
        effect: (effect != 0).then(|| effect_from_wire(effect).ok_or_else(unknown)).transpose()?,
    };
    Quote::new_trade(fields, id.strip_prefix(ID_PREFIX).map(SmolStr::new), terms)
}

fn action_to_wire(action: TradeAction) -> i32 {
    i32::from(match action {
        TradeAction::New => pb::TradeAction::New,
        TradeAction::Correct => pb::TradeAction::Correct,
        TradeAction::Cancel => pb::TradeAction::Cancel,
    })
}

fn action_from_wire(action: i32) -> Option<TradeAction> {
    [TradeAction::New, TradeAction::Correct, TradeAction::Cancel].into_iter().find(|it| action_to_wire(*it) == action)
}

fn side_to_wire(side: Option<TradeSide>) -> i32 {
    i32::from(match side {
        None => pb::TradeSide::Unspecified,
        Some(TradeSide::Buy) => pb::TradeSide::Buy,
        Some(TradeSide::Sell) => pb::TradeSide::Sell,
    })
}

fn side_from_wire(side: i32) -> Option<TradeSide> {
    [TradeSide::Buy, TradeSide::Sell].into_iter().find(|it| side_to_wire(Some(*it)) == side)
}

fn effect_to_wire(effect: TradeEffect) -> i32 {
    i32::from(match effect {
        TradeEffect::All => pb::TradeEffect::All,
        TradeEffect::Volume => pb::TradeEffect::Volume,
        TradeEffect::None => pb::TradeEffect::None,
    })
}

fn effect_from_wire(effect: i32) -> Option<TradeEffect> {
    [TradeEffect::All, TradeEffect::Volume, TradeEffect::None].into_iter().find(|it| effect_to_wire(*it) == effect)
}

fn auction_to_wire(auction: Option<Auction>) -> i32 {
    i32::from(match auction {
        Some(Auction::Open) => pb::Auction::Open,
        Some(Auction::Close) => pb::Auction::Close,
        None => pb::Auction::Unspecified,
    })
}

fn auction_from_wire(auction: i32) -> Option<Auction> {
    [Auction::Open, Auction::Close].into_iter().find(|it| auction_to_wire(Some(*it)) == auction)
}

fn record_to_wire(record: &TradeRecord) -> pb::Trade {
    pb::Trade {
        id: record.id.to_string(),
        price: Some(decimal_to_wire(record.price)),
        size: record.size.map(decimal_to_wire),
        ts: record.ts,
        accepted: record.accepted_us.wrapping_sub(record.ts),
        action: action_to_wire(record.action),
        side: side_to_wire(record.side),
        effect: effect_to_wire(record.effect),
        original: if record.action == TradeAction::New { 0 } else { record.original },
        changed_ts: record.changed_ts,
        changed: record.changed_us,
        follows_gap: record.follows_gap,
        auction: auction_to_wire(record.auction),
    }
}

fn record_from_wire(trade: pb::Trade, seq: u64) -> Option<TradeRecord> {
    let action = action_from_wire(trade.action)?;
    Some(TradeRecord {
        id: trade.id.into(),
        price: decimal_from_wire(&trade.price?)?,
        size: match trade.size {
            Some(size) => Some(decimal_from_wire(&size)?),
            None => None,
        },
        ts: trade.ts,
        accepted_us: trade.ts.wrapping_add(trade.accepted),
        original: if action == TradeAction::New { seq } else { trade.original },
        changed_ts: trade.changed_ts,
        changed_us: trade.changed,
        follows_gap: trade.follows_gap,
        action,
        side: side_from_wire(trade.side),
        effect: effect_from_wire(trade.effect)?,
        auction: auction_from_wire(trade.auction),
    })
}

pub(crate) fn run_to_wire(run: &TradeRun) -> pb::Trades {
    let (ahead_from, ahead_until) = run.horizon.ahead.unwrap_or_default();
    pb::Trades {
        last: Some(stamp_to_wire(run.last)),
        epoch_start: run.epoch_start,
        is_final: run.is_final,
        lineage: run.lineage.map(lineage_to_wire),
        uncommitted: run.uncommitted,
        is_intact: run.is_intact,
        head: run.head.as_ref().map(|Head { position, row }| pb::trades::Head {
            position: Some(position_to_wire(*position)),
            row: row.clone(),
        }),
        unattended_until: run.unattended_until,
        unfolded: run.unfolded,
        before_accepted: run.before_us,
        trades: run.records.iter().map(record_to_wire).collect(),
        horizon: Some(pb::trades::Horizon { until: run.horizon.until, ahead_from, ahead_until }),
    }
}

pub(crate) fn run_from_wire(run: pb::Trades) -> Result<TradeRun, WireError> {
    let last = stamp_from_wire(&run.last.ok_or(WireError::Field("trades.last"))?)?;
    let before = last.seq.checked_sub(run.trades.len() as u64).filter(|_| last.seq.max(run.epoch_start) <= SEQ_MAX);
    let numbered = run.trades.into_iter().zip(before.ok_or(WireError::Field("trades.last"))? + 1..);
    let records: Option<_> = numbered.map(|(trade, seq)| record_from_wire(trade, seq)).collect();
    let pb::trades::Horizon { until, ahead_from, ahead_until } = run.horizon.unwrap_or_default();
    Ok(TradeRun {
        last,
        epoch_start: run.epoch_start,
        is_final: run.is_final,
        is_intact: run.is_intact || (run.is_final && run.lineage.is_none()),
        lineage: run.lineage.as_ref().map(lineage_from_wire).transpose()?,
        uncommitted: run.uncommitted,
        unfolded: run.unfolded,
        head: run.head.and_then(head_from_wire),
        unattended_until: run.unattended_until,
        before_us: run.before_accepted,
        records: records.ok_or(WireError::Field("trades.trades"))?,
        horizon: Horizon { until, ahead: Some((ahead_from, ahead_until)).filter(|ahead| *ahead != (0, 0)) },
    })
}

/// A head can stay for hours, so it must not keep the whole message in memory.
fn head_from_wire(head: pb::trades::Head) -> Option<Head> {
    Some(Head { position: position_from_wire(head.position?), row: Bytes::copy_from_slice(&head.row) })
}

fn lineage_to_wire(lineage: Lineage) -> pb::trades::Lineage {
    let Lineage { inherited, inherited_ts, patched, merged, branch, lost, has_lost_fork } = lineage;
    let unless_default = |stamp| (stamp != Stamp::default()).then(|| stamp_to_wire(stamp));
    pb::trades::Lineage {
        inherited: unless_default(inherited),
        inherited_ts,
        patched,
        merged: unless_default(merged),
        branch: unless_default(branch),
        lost: LostTime::to_wire(lost),
        has_lost_fork,
    }
}

fn lineage_from_wire(lineage: &pb::trades::Lineage) -> Result<Lineage, WireError> {
    let or_default = |stamp: Option<&pb::Stamp>| stamp.map_or(Ok(Stamp::default()), stamp_from_wire);
    Ok(Lineage {
        inherited: or_default(lineage.inherited.as_ref())?,
        inherited_ts: lineage.inherited_ts,
        patched: lineage.patched,
        lost: LostTime::from_wire(&lineage.lost),
        has_lost_fork: lineage.has_lost_fork,
        merged: or_default(lineage.merged.as_ref())?,
        branch: or_default(lineage.branch.as_ref())?,
    })
}

pub(crate) fn ledger_to_wire(LedgerCopy { symbol, run, summary }: &LedgerCopy) -> pb::Ledger {
    pb::Ledger {
        symbol: Bytes::copy_from_slice(symbol.as_str().as_bytes()),
        trades: Some(run_to_wire(run)),
        summary: summary.as_ref().map(|summary| Bytes::copy_from_slice(summary.as_bytes())),
    }
}

pub(crate) fn ledger_from_wire(ledger: pb::Ledger) -> Result<LedgerCopy, WireError> {
    Ok(LedgerCopy {
        symbol: symbol_from_wire(&ledger.symbol).map_err(|_| WireError::Field("ledger.symbol"))?,
        run: run_from_wire(ledger.trades.ok_or(WireError::Field("ledger.trades"))?)?,
        summary: ledger.summary.as_deref().and_then(EncodedSummary::from_bytes),
    })
}

/// The payload of a message on the internal topic of a symbol.
pub(crate) fn encode_run(run: &TradeRun) -> Bytes {
    run_to_wire(run).encode_to_vec().into()
}

pub(crate) fn decode_run(bytes: Bytes) -> Result<TradeRun, WireError> {
    run_from_wire(pb::Trades::decode(bytes)?)
}

/// Appends to a row of the trade log: a `BytesValue` with the symbol, and `Trades`, each after its length.
pub(crate) fn write_logged(symbol: &Symbol, run: &TradeRun, row: &mut Vec<u8>) {
    row.extend(Bytes::copy_from_slice(symbol.as_str().as_bytes()).encode_length_delimited_to_vec());
    row.extend(run_to_wire(run).encode_length_delimited_to_vec());
}

pub(crate) fn decode_logged(mut row: Bytes) -> Result<Vec<(Symbol, TradeRun)>, WireError> {
    let mut runs = Vec::new();
    while !row.is_empty() {
        let name = Bytes::decode_length_delimited(&mut row)?;
        let symbol = symbol_from_wire(&name).map_err(|_| WireError::Field("trades.symbol"))?;
        runs.push((symbol, run_from_wire(pb::Trades::decode_length_delimited(&mut row)?)?));
    }
    Ok(runs)
}

pub(crate) fn encode_queries(queries: &[TradeQuery]) -> Bytes {
    let query = |query: &TradeQuery| pb::trades_request::Query {
        symbol: Bytes::copy_from_slice(query.symbol.as_str().as_bytes()),
        since_epoch: query.since.as_ref().map(|since| since.epoch().to_owned()).unwrap_or_default(),
        since_seq: query.since.as_ref().map_or(0, Since::seq),
        limit: u32::try_from(query.limit).unwrap_or(u32::MAX),
        resume_limit: u32::try_from(query.resume_limit).unwrap_or(u32::MAX),
        is_oldest_first: query.order != ReadOrder::Newest,
        is_following: query.order == ReadOrder::Following,
    };
    let request = pb::TradesRequest { queries: queries.iter().map(query).collect() };
    pb::Request { body: Some(pb::request::Body::Trades(request)) }.encode_to_vec().into()
}

pub(crate) fn queries_from_wire(request: pb::TradesRequest) -> Result<Vec<TradeQuery>, WireError> {
    let query = |query: pb::trades_request::Query| {
        let since = (!query.since_epoch.is_empty()).then(|| Since::new(&query.since_epoch, query.since_seq));
        Ok(TradeQuery {
            symbol: symbol_from_wire(&query.symbol).map_err(|_| WireError::Field("trades.symbol"))?,
            since: since.transpose().map_err(|_| WireError::Field("trades.since_epoch"))?,
            limit: query.limit as usize,
            resume_limit: query.resume_limit as usize,
            order: match (query.is_following, query.is_oldest_first) {
                (true, _) => ReadOrder::Following,
                (false, true) => ReadOrder::Oldest,
                (false, false) => ReadOrder::Newest,
            },
        })
    };
    request.queries.into_iter().map(query).collect()
}

/// `None` stands for a symbol that this node does not own.
pub(crate) fn encode_pages(pages: &[Option<TradePage>]) -> Bytes {
    let answer = |page: &Option<TradePage>| pb::trades_response::Answer {
        trades: page.as_ref().map(|page| run_to_wire(&page.run)),
        after: page.as_ref().and_then(|page| page.after),
    };
    let response = pb::TradesResponse { answers: pages.iter().map(answer).collect() };
    pb::Response { body: Some(pb::response::Body::Trades(response)) }.encode_to_vec().into()
}

pub(crate) fn decode_pages(bytes: Bytes) -> Result<Vec<Option<TradePage>>, WireError> {
    let Some(pb::response::Body::Trades(response)) = pb::Response::decode(bytes)?.body else {
        return Err(WireError::Field("response.trades"));
    };
    let page = |pb::trades_response::Answer { trades, after }| match trades.map(run_from_wire).transpose()? {
        Some(run) if after > Some(run.before()) => Err(WireError::Field("trades.after")),
        run => Ok(run.map(|run| TradePage { run, after })),
    };
    response.answers.into_iter().map(page).collect()
}
