//! The sums of bars of trades and their closing auctions, as protobuf.

use tickwire_proto::mesh::v1 as pb;
use tickwire_quotes::{decimal_from_wire, decimal_to_wire};

use super::{AcceptedPeriod, Amount, AnyBar, TradeTotals, closing::ClosingTrade};

/// The bars whose [`AcceptedPeriod`] is encoded.
#[derive(Debug, Clone, Copy)]
pub(super) enum Periods {
    All,
    /// Enough for a row in a store: only its newest bar and those around a gap can have another part elsewhere.
    OfParts,
}

pub(super) fn encode_volumes(bars: impl Iterator<Item = AnyBar>, periods: Periods) -> pb::Volumes {
    let mut counts = Vec::with_capacity(bars.size_hint().0);
    let mut totals = Vec::with_capacity(bars.size_hint().0);
    let mut first_part = None;
    for (bar, sums) in bars.filter_map(|it| Some((it.bar, it.totals?))) {
        // The bar before a gap is the last one of an owner, and a third node may have continued it.
        let is_after_known = totals.last().is_some_and(|before: &TradeTotals| before.accepted.is_known());
        if bar.gap && (is_after_known || sums.accepted.is_known()) {
            first_part.get_or_insert(totals.len() - usize::from(is_after_known));
        }
        counts.push(bar.count);
        totals.push(sums);
    }

    let mut unpriced: Vec<_> = totals.iter().zip(counts).map(|(it, count)| it.trades.saturating_sub(count)).collect();
    if unpriced.iter().all(|trades| *trades == 0) {
        unpriced.clear();
    }
    let timed = match periods {
        Periods::All => &totals[..],
        Periods::OfParts => &totals[first_part.unwrap_or(totals.len().saturating_sub(1))..],
    };
    let mut before = 0_i64;
    let times = timed.iter().flat_map(|totals| [totals.accepted.first, totals.accepted.last]);
    pb::Volumes {
        volumes: Some(encode_amounts(totals.iter().map(|totals| totals.volume))),
        turnovers: Some(encode_amounts(totals.iter().map(|totals| totals.turnover))),
        unpriced,
        accepted: times.map(|time| time.wrapping_sub(std::mem::replace(&mut before, time))).collect(),
    }
}

/// The sums of the bars that have these counts. `None` if the message is malformed.
pub(super) fn decode_volumes(
    volumes: &pb::Volumes,
    counts: impl ExactSizeIterator<Item = u64>,
) -> Option<Vec<TradeTotals>> {
    let sizes = decode_amounts(volumes.volumes.as_ref()?, counts.len())?;
    let turnovers = decode_amounts(volumes.turnovers.as_ref()?, counts.len())?;
    let mut all = Vec::with_capacity(counts.len());
    for (index, count) in counts.enumerate() {
        let mut totals = TradeTotals::ZERO;
        totals.volume = sizes[index];
        totals.turnover = turnovers[index];
        totals.trades = count.checked_add(volumes.unpriced.get(index).copied().unwrap_or_default())?;
        all.push(totals);
    }
    let untimed = all.len().checked_sub(volumes.accepted.len() / 2)?;
    let mut last = 0_i64;
    for (totals, steps) in all[untimed..].iter_mut().zip(volumes.accepted.as_chunks::<2>().0) {
        let first = last.wrapping_add(steps[0]);
        last = first.wrapping_add(steps[1]);
        totals.accepted = AcceptedPeriod { first, last };
    }
    Some(all)
}

fn encode_amounts(amounts: impl Iterator<Item = Amount> + Clone) -> pb::volumes::Amounts {
    // Many venues fill prices and sizes up with zeros.
    let zeros = amounts.clone().filter_map(Amount::trailing_zeros).min().unwrap_or_default();
    let mut scales: Vec<_> = amounts.clone().map(Amount::scale).collect();
    if scales.windows(2).all(|pair| pair[0] == pair[1]) {
        scales.truncate(1);
    }
    let mut mantissas = Vec::with_capacity(4 * amounts.size_hint().0);
    amounts.for_each(|amount| amount.write_varint(zeros, &mut mantissas));
    pb::volumes::Amounts { mantissas: mantissas.into(), zeros: zeros.into(), scales: scales.into() }
}

fn decode_amounts(amounts: &pb::volumes::Amounts, count: usize) -> Option<Vec<Amount>> {
    let zeros = amounts.zeros.try_into().ok()?;
    let mut rest = &amounts.mantissas[..];
    let scale = |index: usize| amounts.scales.get(if amounts.scales.len() == 1 { 0 } else { index }).copied();

    let mut all = Vec::with_capacity(count);
    for index in 0..count {
        all.push(Amount::read_varint(&mut rest, zeros, scale(index)?)?);
    }
    rest.is_empty().then_some(all)
}

pub(super) fn closing_to_wire(trades: &[ClosingTrade]) -> Vec<pb::ClosingTrade> {
    let encode = |&ClosingTrade { day, ts, price, size, count, accepted_us }: &_| pb::ClosingTrade {
        day,
        ts,
        price: Some(decimal_to_wire(price)),
        size: Some(decimal_to_wire(size)),
        count,
        accepted: accepted_us,
    };
    trades.iter().map(encode).collect()
}

/// Leaves out malformed trades. The bars have their closes without them.
pub(super) fn closing_from_wire(trades: Vec<pb::ClosingTrade>) -> Vec<ClosingTrade> {
    let decode = |pb::ClosingTrade { day, ts, price, size, count, accepted }| {
        let price = decimal_from_wire(&price?)?;
        Some(ClosingTrade { day, ts, price, size: decimal_from_wire(&size?)?, count, accepted_us: accepted })
    };
    trades.into_iter().filter_map(decode).collect()
}
