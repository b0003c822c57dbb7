//! Quotes that a feed has read from a partition of a message broker.
//!
//! Such a quote can arrive again after any crash, and the tick log must have it at least once.
//! docs/design/pipelines.md#feeds-from-message-brokers has the rules.

use tickwire_faults::mutated;
use tickwire_pubsub::Stamp;
use tickwire_quotes::RecordOrigin;

use crate::{Decimal, Moment, Quote, Rejection, Tick, TickKind, TradeTick};

tickwire_faults::mutations! {
    /// A deliberate bug in how an owner treats quotes from brokers. The simulator must find each of them.
    PartitionMutation:

    /// An owner does not log a quote that it drops as a duplicate or as late.
    DroppedQuoteUnlogged,
    /// An owner stamps quotes before the other nodes have reported their values.
    StampedWhileWithheld,
    /// An owner keeps the marks of its replica when it takes a newer value from another node.
    MarksOutliveValue,
    /// An owner without a mark shows a quote that has the time of its value.
    EqualTimeShown,
}

/// Whether a quote was refused only because a newer one has come first. The owner logs such a quote from a partition.
#[must_use]
pub fn is_overtaken(rejection: &Rejection) -> bool {
    matches!(rejection.code(), "out_of_order" | "too_late")
}

/// Adds the ticks of a duplicate or a late quote, if it is from a partition. The node that accepted it first may have died before its log was synced.
#[cold]
pub(crate) fn log_dropped(quote: &Quote, now: Moment, ticks: &mut Vec<Tick>) {
    if quote.origin() == RecordOrigin::Partition && !mutated(PartitionMutation::DroppedQuoteUnlogged) {
        ticks.extend(unstamped_ticks(quote, now.unix_us));
    }
}

/// The same for the bid and ask of a trade that was accepted without them.
#[cold]
pub(crate) fn log_late_sides(trade: &Quote, now: Moment, ticks: &mut Vec<Tick>) {
    if trade.origin() == RecordOrigin::Partition {
        ticks.extend(unstamped_ticks(trade, now.unix_us).skip(1));
    }
}

/// The ticks of a record that gets no stamp here. A trade with bid and ask has two, and any record without prices none.
pub(crate) fn unstamped_ticks(quote: &Quote, accepted_us: i64) -> impl Iterator<Item = Tick> {
    let tick = || quote_tick(quote, Stamp::default(), accepted_us);
    let has_prices = quote.is_quote_or_trade();
    let Some(terms) = quote.trade() else { return [has_prices.then(tick), None].into_iter().flatten() };
    let kind = TickKind::Trade(TradeTick {
        price: quote.last().map_or(Decimal::ZERO, |last| last.price),
        size: quote.last().and_then(|last| last.size),
        side: terms.side,
        effect: terms.effect.unwrap_or_default(),
        action: terms.action,
        auction: None,
    });
    let trade = Tick { kind, ts: quote.ts().or(Some(accepted_us)), id: quote.id().cloned(), ..tick() };
    [Some(trade), quote.sides().map(|_| tick())].into_iter().flatten()
}

/// The tick of a quote, or of the bid and ask that come with a trade.
#[inline]
pub(crate) fn quote_tick(quote: &Quote, stamp: Stamp, accepted_us: i64) -> Tick {
    let is_trade = quote.trade().is_some();
    Tick {
        symbol: quote.symbol().clone(),
        stamp,
        accepted_us,
        ts: quote.ts(),
        id: if is_trade { None } else { quote.id().cloned() },
        mark: quote.mark().cloned(),
        source: quote.source(),
        kind: TickKind::Quote { sides: quote.sides().copied(), last: quote.last().filter(|_| !is_trade).copied() },
    }
}
