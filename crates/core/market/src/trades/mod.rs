//! Remembered trades and their readers. Pure. docs/design/trades.md has the rules.
//!
//! The owner of a symbol keeps its newest trades in a [`Ledger`], which recognises repetitions and applies corrections. A [`TradeRun`] is a part of
//! a ledger on its way to another node or to a store, and a [`TradePage`] is the answer to a reader. A node with readers of a symbol has a
//! [`Follower`], which turns pages into messages. The module `aggregator::trades` applies the rules to a shard.

mod config;
mod follower;
mod horizon;
mod keepers;
mod ledger;
mod ledgers;
mod page;
pub(crate) mod prices;
pub(crate) mod range;
mod record;
mod records;
mod run;
#[cfg(test)]
mod tests;
mod tick;
pub(crate) mod wire;

pub use config::TradesConfig;
pub(crate) use follower::{FULL_MESSAGE_PAUSE, Follower, Outgoing};
pub(crate) use horizon::Horizon;
pub(crate) use keepers::{Keeper, Urgency};
pub(crate) use ledger::{Booking, Fork, Ledger, Replayed, Tenure};
pub(crate) use ledgers::{Ledgers, Standing, SymbolTrades};
pub(crate) use page::{ReadOrder, TradeQuery, internal_topic};
pub use page::{TRADES_EVENT, TRADES_PER_MESSAGE, TRADES_PREFIX, TradePage, symbol_of_internal_topic};
pub(crate) use record::TradeRecord;
pub(crate) use run::{LedgerCopy, Lineage, RunOrigin, TradeRun};
