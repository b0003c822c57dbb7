//! An accepted trade as a tick.

use super::Ledger;
use crate::{Quote, Tick, TickKind, TradeTick};

impl Ledger {
    /// The time of the trade that a record repeats or changes.
    pub(crate) fn time_of(&self, record: &Quote) -> Option<i64> {
        Some(self.get(self.seq_of(record.id()?, record, record.trade()?)?)?.ts)
    }

    /// The newest record, which `cause` has added.
    pub(crate) fn newest_tick(&self, cause: &Quote, accepted_us: i64) -> Option<Tick> {
        let mut run = self.run(self.seq().checked_sub(1)?, self.seq());
        let record = run.records.pop()?;
        Some(Tick {
            symbol: cause.symbol().clone(),
            stamp: run.last,
            accepted_us,
            ts: Some(record.ts),
            id: cause.id().cloned(),
            mark: cause.mark().cloned(),
            source: cause.source(),
            kind: TickKind::Trade(TradeTick {
                price: record.price,
                size: record.size,
                side: record.side,
                effect: record.effect,
                action: record.action,
                auction: record.auction,
            }),
        })
    }
}
