//! How a bar follows a change of its shorter bars.

use std::cmp::{max, min};

use crate::{AnyBar, Bar, SeriesBar as _, TradeBar};

/// Merges bars, which come with the newest first.
pub fn merged(newest_first: impl Iterator<Item = AnyBar>) -> Option<AnyBar> {
    newest_first.reduce(|later, earlier| match earlier.totals.zip(later.totals) {
        Some((totals, more)) => {
            TradeBar { bar: earlier.bar, totals }.followed_by(TradeBar { bar: later.bar, totals: more }).any()
        }
        None if earlier.is_gap_mark() => Bar { start: earlier.bar.start, gap: true, ..later.bar }.any(),
        None if later.is_gap_mark() => Bar { gap: true, ..earlier.bar }.any(),
        None => earlier.bar.followed_by(later.bar).any(),
    })
}

/// A number that rises with each change of a live bar.
pub(super) fn changes(AnyBar { bar, totals }: AnyBar) -> u64 {
    totals.map_or(bar.changes(), |totals| TradeBar { bar, totals }.changes())
}

/// Whether a bar is more than the mark of a gap, or the rest of cancelled trades.
pub(super) fn has_content(any: &AnyBar) -> bool {
    any.totals.map_or(any.bar.count, |totals| totals.trades) > 0
}

/// The bar that takes the place of a live one. `before` has the live shorter bars, and `after` has them with the imported ones.
pub(super) fn rebuilt(start: i64, live: Option<AnyBar>, before: Option<AnyBar>, after: AnyBar) -> AnyBar {
    let revision = live.map_or(0, |live| live.bar.revision.saturating_add(1));
    let mut bar = Bar { start, revision, ..after.bar };
    if let Some((AnyBar { bar: live, .. }, AnyBar { bar: before, .. })) = live.zip(before) {
        // An auction can have set these prices.
        let kept =
            |own, old, new| if own != old && (after.bar.low..=after.bar.high).contains(&own) { own } else { new };
        bar.open = kept(live.open, before.open, bar.open);
        bar.close = kept(live.close, before.close, bar.close);
    }
    AnyBar { bar, ..after }
}

/// Repairs a bar that was not built from its shorter bars, such as the day of a vendor. Only the figures that it shared with them follow. `edges` says
/// whether they reach its start and its end.
pub(super) fn corrected(own: AnyBar, before: Option<AnyBar>, after: AnyBar, edges: [bool; 2]) -> AnyBar {
    let follow = |price: fn(&Bar) -> _| {
        price(if before.is_some_and(|before| price(&before.bar) == price(&own.bar)) { &after.bar } else { &own.bar })
    };
    let volume = |any: AnyBar| any.totals.map(|totals| totals.volume);
    let has_all = own.totals.is_some() && before.and_then(volume) == volume(own);
    let open = if edges[0] || has_all { follow(|bar| bar.open) } else { own.bar.open };
    let close = if edges[1] || has_all { follow(|bar| bar.close) } else { own.bar.close };
    let high = max(follow(|bar| bar.high), after.bar.high).max(open).max(close);
    let low = min(follow(|bar| bar.low), after.bar.low).min(open).min(close);
    let sums = if has_all { after } else { own };
    AnyBar { bar: Bar { open, high, low, close, count: sums.bar.count, ..own.bar }, totals: sums.totals }
}
