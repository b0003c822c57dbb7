//! Unites bars of the same interval from several sources, so that nothing counts twice.

use super::{Bar, SeriesBar, TradeBar, TradeTotals};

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
    if let Some(longer) = marked_longer(one, other).or_else(|| marked_longer(other, one)) {
        return longer;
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

            // A lasting mark comes with a revision, and concerns the longer version from another history too.
            let is_marked =
                smaller.bar().revision > larger.bar().revision || has_other_prices(smaller.bar(), larger.bar());
            let gap = larger.bar().gap || (smaller.bar().gap && is_marked);
            newer_version(older, larger.with_bar(Bar { gap, ..*larger.bar() }), newer, is_same)
        }
        None => larger.with_bar(widened(larger.bar(), smaller.bar())),
    }
}

/// A version with further trades, with the gap of one that only the revision of its mark would let prevail.
fn marked_longer<B: SeriesBar>(marked: &B, longer: &B) -> Option<B> {
    let Bar { gap, revision, .. } = *marked.bar();
    let (few, more) = marked.totals().zip(longer.totals())?;
    let has_more = more.trades > few.trades;

    // A bar that has begun with a gap has no revision for it. A cancellation would lie outside of its period.
    let (short, long) = (few.accepted, more.accepted);
    let is_within = short.is_known() && long.is_known() && long.first <= short.first && short.last <= long.last;
    let covers = is_within && short != long;
    let is_only_marked = gap && (!longer.bar().gap || covers) && revision == longer.bar().revision.saturating_add(1);
    (has_more && is_only_marked).then(|| longer.with_bar(Bar { gap, revision, ..*longer.bar() }))
}

/// A bar of trades as a version that the union with another one leaves exact, or marked if it has a gap. `None` if it
/// is so already.
pub(super) fn prevailing(mut bar: TradeBar, other: &TradeBar) -> Option<TradeBar> {
    let figures = |it: TradeBar| (it.bar, it.totals.volume, it.totals.turnover, it.totals.trades);
    let stays = |union: &TradeBar| if bar.bar.gap { union.bar.gap } else { figures(*union) == figures(bar) };
    if [unite(&bar, other), unite(other, &bar)].iter().all(stays) {
        return None;
    }

    let lead = u32::try_from(other.changes().saturating_sub(bar.changes()) / 2).unwrap_or(u32::MAX);
    bar.bar.revision = bar.bar.revision.saturating_add(lead).max(other.bar.revision).saturating_add(1);
    let accepted = &mut bar.totals.accepted;
    accepted.first = accepted.first.min(other.totals.accepted.first);
    accepted.last = accepted.last.max(other.totals.accepted.last);
    Some(bar)
}

/// Whether two sums can be those of the same trades.
fn may_be_same(one: TradeTotals, other: TradeTotals) -> bool {
    let are_timed = one.accepted.is_known() && other.accepted.is_known();
    let sums = |it: TradeTotals| (it.volume, it.turnover, it.trades);
    sums(one) == sums(other) && (!are_timed || one.accepted == other.accepted)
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
fn begin_together<B: SeriesBar>(one: &B, other: &B) -> bool {
    let first = |bar: &B| bar.totals().map(|totals| totals.accepted.first);
    first(one) == first(other)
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
