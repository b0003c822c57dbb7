//! The rows of `what = "latest"`: the whole value of each symbol that has changed.

use std::time::{Duration, Instant};

use serde::Deserialize;
use tickwire_market::{LastTrade, Latest, Moment, Sides, Source, Tick, TickKind};
use tickwire_pubsub::Stamp;

use super::{
    rows::TickRow,
    sampled::{Sample, Sampler},
};

/// The first value of a symbol on this node is sent again after this time. The last row of the former owner can arrive
/// after the first one of this node, and a compacted topic keeps the row that arrives last.
const REPEAT_AFTER: Duration = Duration::from_secs(5);

pub(super) struct LatestSampler;

#[derive(Default)]
pub(super) struct SentValue {
    stamp: Option<Stamp>,
    repeat_at: Option<Instant>,
}

impl Sampler for LatestSampler {
    type Sent = SentValue;

    fn sample(&self, sample: &mut Sample<'_>, sent: &SentValue) -> Option<SentValue> {
        let latest = sample.market.latest(sample.symbol)?;
        let now = sample.clock.now();
        let is_repeat_due = sent.repeat_at.is_some_and(|at| at <= now.instant);
        if sent.stamp == Some(latest.stamp) && !is_repeat_due {
            return None;
        }
        sample.push(&TickRow { tick: &tick_of(&latest, now)?, serial: latest.stamp.seq });
        let repeat_at = if sent.stamp.is_none() { Some(now.instant + REPEAT_AFTER) } else { sent.repeat_at };
        Some(SentValue { stamp: Some(latest.stamp), repeat_at: repeat_at.filter(|_| !is_repeat_due) })
    }
}

/// The payload of an update.
#[derive(Deserialize)]
struct Payload<'a> {
    bid: Option<&'a str>,
    ask: Option<&'a str>,
    bid_size: Option<&'a str>,
    ask_size: Option<&'a str>,
    last: Option<&'a str>,
    last_size: Option<&'a str>,
    ts: Option<i64>,
    source: Option<&'a str>,
}

/// The whole value of a symbol as a tick.
fn tick_of(latest: &Latest, now: Moment) -> Option<Tick> {
    let payload: Payload<'_> = serde_json::from_slice(&latest.quote).ok()?;
    let number = |text: Option<&str>| text?.parse().ok();
    let sides = Sides {
        bid: number(payload.bid),
        ask: number(payload.ask),
        bid_size: number(payload.bid_size),
        ask_size: number(payload.ask_size),
    };
    let last = number(payload.last).map(|price| LastTrade { price, size: number(payload.last_size) });
    Some(Tick {
        symbol: latest.symbol.clone(),
        stamp: latest.stamp,
        accepted_us: now.unix_us.saturating_sub(latest.age.as_micros().try_into().unwrap_or(i64::MAX)),
        ts: payload.ts,
        id: None,
        mark: None,
        source: payload.source.and_then(Source::named),
        kind: TickKind::Quote { sides: (sides != Sides::default() || last.is_none()).then_some(sides), last },
    })
}
