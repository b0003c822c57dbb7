//! The table of statuses. `stale_after` is 15 s, and all times are seconds ago.

use std::num::NonZeroI64;

use self::Fact::*;
use super::{StaleCause::*, *};
use crate::{
    caveats::{Lateness, ValueRecency},
    fixtures::quote,
    halt::Halt,
};

/// How a case differs from a bid without a time that has just arrived.
#[derive(Debug, Clone, Copy)]
enum Fact {
    NoValue,
    NoSides,
    Accepted(u64),
    SidesAccepted(u64),
    QuoteTime(u64),
    TradeTime(u64),
    Delay(u64),
    SourceFailed,
    SidesRefused,
    LastRefused,
    OldestInput(u64),
    StaleInput,
    TradingHalted,
    TradingResumed,
    FromPartition,
    Inherited,
    HandedOverLive,
    FormingSince(u64),
}

/// The cause, and since when the value is stale.
type Staleness = Option<(StaleCause, i64)>;

const CASES: &[(&[Fact], Staleness)] = &[
    (&[], None),
    (&[NoValue], Some((Unquoted, 0))),
    (&[Accepted(14)], None),
    (&[Accepted(15)], Some((Silent, 15))),
    (&[SidesAccepted(14)], None),
    (&[SidesAccepted(15)], Some((OldSides, 15))),
    (&[SidesAccepted(60), NoSides], None),
    (&[SidesAccepted(60), Accepted(20), TradingHalted], Some((OldSides, 60))),
    (&[SidesAccepted(5), FormingSince(3)], Some((UnconfirmedSides, 5))),
    (&[SidesAccepted(2), FormingSince(3)], None),
    (&[SidesAccepted(5), Inherited, FormingSince(3)], None),
    (&[SidesAccepted(5), HandedOverLive, FormingSince(3)], None),
    (&[SidesAccepted(15), HandedOverLive, FormingSince(3)], Some((OldSides, 15))),
    (&[SidesAccepted(5), Accepted(4), FormingSince(3)], Some((UnconfirmedSides, 5))),
    (&[TradingHalted, Accepted(2)], Some((Halted, 2))),
    (&[TradingResumed], None),
    (&[TradingResumed, Accepted(20)], Some((Silent, 20))),
    (&[Delay(10), Accepted(4)], None),
    (&[Delay(10), Accepted(5)], Some((Late, 15))),
    (&[SourceFailed, Delay(2)], Some((FailedInput, 2))),
    (&[SidesRefused], Some((FailedInput, 0))),
    (&[LastRefused], Some((FailedInput, 0))),
    (&[OldestInput(14)], None),
    (&[OldestInput(14), Accepted(1)], Some((Late, 15))),
    (&[StaleInput], Some((FailedInput, 0))),
    (&[QuoteTime(3_600)], None),
    (&[FromPartition, QuoteTime(14)], None),
    (&[FromPartition, QuoteTime(15)], Some((Backlog, 0))),
    (&[FromPartition, QuoteTime(60), TradeTime(1)], None),
    (&[FromPartition, TradeTime(60)], None),
    (&[FromPartition, TradeTime(60), NoSides], Some((Backlog, 0))),
];

fn staleness(facts: &[Fact]) -> Staleness {
    let now = Moment::now().after(Duration::from_secs(3_600));
    let ago = |seconds| now.before(Duration::from_secs(seconds));
    let computed =
        |seconds, is_stale| Some(Lateness::Computed(InputAge { age: Duration::from_secs(seconds), is_stale }));

    let mut value = Value::default().with(&quote("A", 1));
    let mut liveness = Liveness { sides_us: None, ..Liveness::unquoted(now, 0) };
    let mut context = StatusContext { now, stale_after: Duration::from_secs(15), forming_since_us: None };
    let mut provenance = Provenance { is_from_partition: false, is_of_this_epoch: true };
    for fact in facts {
        match *fact {
            NoValue => value = Value::default(),
            NoSides => value.sides = Sides::default(),
            Accepted(seconds) => liveness.accepted = ago(seconds),
            SidesAccepted(seconds) => liveness.sides_us = Some(ago(seconds).unix_us),
            QuoteTime(seconds) => value.ts = Some(ago(seconds).unix_us),
            TradeTime(seconds) => value.last_ts = NonZeroI64::new(ago(seconds).unix_us),
            Delay(seconds) => {
                liveness
                    .caveats
                    .set_recency(ValueRecency { delay: Duration::from_secs(seconds), ..liveness.recency() });
            }
            SourceFailed => liveness.note_failed_source(),
            SidesRefused => liveness.note_refused(Parts { has_sides: true, has_last: false }),
            LastRefused => liveness.note_refused(Parts { has_sides: false, has_last: true }),
            OldestInput(seconds) => liveness.caveats.lateness = computed(seconds, false),
            StaleInput => liveness.caveats.lateness = computed(0, true),
            TradingHalted => {
                let halt = Some(Arc::new(Halt { reason: String::new(), since_us: 0 }));
                liveness.set_trading(Arc::new(TradingState { halt, ..TradingState::default() }));
            }
            TradingResumed => liveness.caveats.trading = Some(Arc::default()),
            FromPartition => provenance.is_from_partition = true,
            Inherited => provenance.is_of_this_epoch = false,
            HandedOverLive => liveness.are_sides_confirmed = true,
            FormingSince(seconds) => context.forming_since_us = Some(ago(seconds).unix_us),
        }
    }

    let verdict = liveness.decide(&value, provenance, &context);
    verdict.cause.map(|cause| (cause, (now.unix_us - verdict.since_us) / 1_000_000))
}

#[test]
fn status_follows_from_the_facts() {
    for (facts, expected) in CASES {
        assert_eq!(staleness(facts), *expected, "{facts:?}");
    }
}

#[test]
fn stale_precedes_its_update_and_ok_follows_it() {
    for (was, cause, before_after_and_at_sweep) in [
        (None, None, [false, false, false]),
        (Some(Silent), None, [false, true, false]),
        (None, Some(Late), [true, true, false]),
        (Some(Late), Some(Late), [false, true, false]),
        (None, Some(Backlog), [true, false, true]),
        (Some(Backlog), Some(Backlog), [false, false, true]),
    ] {
        let mut liveness = Liveness::unquoted(Moment::now(), 0);
        liveness.reset(Verdict { cause: was, since_us: 0 });

        let verdict = Verdict { cause, since_us: 1 };
        let published = [liveness.before_update(verdict), liveness.after_update(verdict), liveness.count_sweep()];
        assert_eq!(published, before_after_and_at_sweep, "{was:?} to {cause:?}");
        assert_eq!(liveness.is_live(), cause.is_none());
    }
}
