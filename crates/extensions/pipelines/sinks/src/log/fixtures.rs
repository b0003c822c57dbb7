//! Ticks for tests.

use tickwire_market::{Decimal, Sides, Symbol, Tick, TickKind};
use tickwire_pubsub::{Epoch, Stamp};

/// A quote whose bid is its `seq`.
pub(crate) fn quote_tick(symbol: &str, seq: u64) -> Tick {
    let sides = Sides { bid: Decimal::from_parts(seq.into(), 0), ..Sides::default() };
    Tick {
        symbol: Symbol::new(symbol).unwrap(),
        stamp: Stamp { epoch: Epoch { clock: 1_797_926_000_000_000, incarnation: 1, node: 1 }, seq },
        accepted_us: 1_797_926_180_000_000 + seq.cast_signed(),
        ts: None,
        id: None,
        mark: None,
        source: None,
        kind: TickKind::Quote { sides: Some(sides), last: None },
    }
}
