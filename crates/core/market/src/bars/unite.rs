//! Unites bars of the same interval from several sources, so that nothing counts twice.

use super::{Bar, SeriesBar, TradeTotals};

/// Unites two versions of a bar, or two parts of it.
///
/// Parts with quotes may have some of them in common, so the larger count applies. Parts with trades are added up if they were accepted at
/// different times.
pub(super) fn unite<B: SeriesBar>(one: &B, other: &B) -> B {
    if is_earlier_part(one, other) {
        return one.followed_by(*other);
    }
    if is_earlier_part(other, one) {
        return other.followed_by(*one);
    }
    // The bar was open when its older version was saved, and had a gap therefore.
    let size = |bar: &B| (bar.changes(), !bar.bar().gap);
    let (smaller, larger) = if size(other) >= size(one) { (one, other) } else { (other, one) };
    match smaller.totals().zip(larger.totals()) {
        Some((older, newer)) => {
            let is_as_large = smaller.changes() == larger.changes();
            let is_same = is_as_large && may_be_same(older, newer);
            if is_as_large && !is_same && smaller.bar().gap && !larger.bar().gap {
                // Each lacks trades of the other. Unlike a mark on the other one, this outlasts further unions.
                return *smaller;
            }

            let gap = larger.bar().gap || (smaller.bar().gap && has_other_prices(smaller.bar(), larger.bar()));
            newer_version(older, larger.with_bar(Bar { gap, ..*larger.bar() }), newer, is_same)
        }
        None => larger.with_bar(widened(larger.bar(), smaller.bar())),
    }
}

/// Whether two sums can be those of the same trades.
fn may_be_same(one: TradeTotals, other: TradeTotals) -> bool {
    let are_timed = one.accepted.is_known() && other.accepted.is_known();
    (one.volume, one.turnover) == (other.volume, other.turnover) && (!are_timed || one.accepted == other.accepted)
}

/// Whether a bar has prices beyond the range of a larger one, from which no correction can have removed them.
fn has_other_prices(smaller: &Bar, larger: &Bar) -> bool {
    smaller.count > 0 && larger.revision == 0 && (smaller.high > larger.high || smaller.low < larger.low)
}

/// Puts bars in order, and unites bars with the same start.
pub(super) fn unite_same<B: SeriesBar>(bars: &mut Vec<B>) {
    bars.sort_by_key(B::start);

    // Once an outdated version of a part is added to another part, its newer version cannot replace it.
    unite_neighbours(bars, begin_together);
    unite_neighbours(bars, |_, _| true);
}

fn unite_neighbours<B: SeriesBar>(bars: &mut Vec<B>, belong_together: impl Fn(&B, &B) -> bool) {
    bars.dedup_by(|next, bar| {
        let is_same = next.start() == bar.start() && belong_together(bar, next);
        if is_same {
            *bar = unite(bar, next);
        }
        is_same
    });
}

/// The saved version of a bar, united with the bar of a node that has got all earlier prices from the last owner.
pub(super) fn unite_saved<B: SeriesBar>(saved: &B, own: &B) -> B {
    let united = unite(saved, own);
    // A correction can have changed the open.
    if united.totals().is_some() {
        return united;
    }
    united.with_bar(Bar { open: saved.bar().open, close: own.bar().close, ..*united.bar() })
}

/// Whether two bars have no trade in common. The clock of the later owner may be behind, so any order counts.
pub(super) fn are_separate<B: SeriesBar>(one: &B, other: &B) -> bool {
    is_earlier_part(one, other) || is_earlier_part(other, one)
}

/// Whether the last trade of one bar was accepted before the first trade of another.
fn is_earlier_part<B: SeriesBar>(one: &B, other: &B) -> bool {
    one.totals().zip(other.totals()).is_some_and(|(one, other)| one.accepted.is_before(other.accepted))
}

/// Whether two bars of trades have the same first trade.
pub(super) fn begin_together<B: SeriesBar>(one: &B, other: &B) -> bool {
    let first = |bar: &B| bar.totals().map(|totals| totals.accepted.first);
    first(one) == first(other)
}

/// Whether a bar of this node has trades of the previous owner's bar, because it was read from a store before that one arrived.
pub(super) fn has_trades_of<B: SeriesBar>(own: &B, earlier: &B) -> bool {
    let periods = own.totals().zip(earlier.totals()).map(|(own, earlier)| (own.accepted, earlier.accepted));
    periods.is_some_and(|(own, earlier)| !own.is_known() || own.first == earlier.first)
}

/// The newer version of a bar of trades. Its prices stay, because a correction can have replaced the older ones.
fn newer_version<B: SeriesBar>(older: TradeTotals, bar: B, mut newer: TradeTotals, is_same: bool) -> B {
    // Rows lack the periods of most bars.
    if is_same && !newer.accepted.is_known() {
        newer.accepted = older.accepted;
    }
    let lacks_first_trades = older.accepted.is_known() && older.accepted.first < newer.accepted.first;
    let lacks_last_trades =
        older.accepted.is_known() && newer.accepted.is_known() && older.accepted.last > newer.accepted.last;
    B::join(
        Bar { gap: bar.bar().gap || lacks_first_trades || lacks_last_trades, ..*bar.bar() },
        B::make_totals(|| newer),
    )
}

fn widened(larger: &Bar, smaller: &Bar) -> Bar {
    let is_later_part = smaller.gap && smaller.revision > larger.revision;
    Bar {
        high: larger.high.max(smaller.high),
        low: larger.low.min(smaller.low),
        revision: larger.revision.max(smaller.revision),
        gap: larger.gap || is_later_part || smaller.high > larger.high || smaller.low < larger.low,
        ..*larger
    }
}
