//! Completes the trades of a subscriber. A conflated message has only the newest ones, so the others are fetched from
//! the owner of the symbol.

use std::{future::ready, sync::Arc};

use futures_util::{StreamExt as _, stream, stream::BoxStream};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tickwire_market::{Since, Symbol, TRADES_EVENT, TRADES_PER_MESSAGE};
use tickwire_pubsub::Topic;

use super::Event;
use crate::{CustomCode, Payload};

/// A message or a page of trades.
#[derive(Serialize, Deserialize)]
struct Trades<'a> {
    #[serde(borrow)]
    trades: Vec<&'a RawValue>,
    epoch: &'a str,
    seq: u64,
    n: u64,
}

/// Checks that the messages of a symbol follow each other.
pub(super) struct TradeCheck {
    symbol: Symbol,
    /// `None` before the first trade of the symbol.
    epoch: Option<String>,
}

/// The trades with numbers in `after + 1..=until`, which a message lacks.
struct Gap {
    code: Arc<CustomCode>,
    topic: Topic,
    symbol: Symbol,
    epoch: String,
    after: u64,
    until: u64,
}

impl TradeCheck {
    pub(super) fn new(symbol: Symbol, snapshot: &Payload) -> Self {
        let snapshot = snapshot.parse::<Trades<'_>>().ok().filter(|snapshot| snapshot.seq > 0);
        Self { symbol, epoch: snapshot.map(|snapshot| snapshot.epoch.to_owned()) }
    }

    /// The events that take the place of this one. `None` if it is complete.
    pub(super) fn repair(&mut self, code: &Arc<CustomCode>, event: &Event) -> Option<BoxStream<'static, Event>> {
        let message = event.payload.parse::<Trades<'_>>().ok()?;
        if self.epoch.as_deref() == Some(message.epoch) && message.absent() == 0 {
            return None;
        }
        let epoch = message.epoch.to_owned();
        let is_new_epoch = self.epoch.replace(epoch.clone()).is_some_and(|before| before != epoch);
        let earlier = match message.seq.checked_sub(message.n).filter(|_| !is_new_epoch) {
            Some(after) => {
                let code = Arc::clone(code);
                let topic = event.topic.clone();
                let symbol = self.symbol.clone();
                let gap = Gap { code, topic, symbol, epoch, after, until: after + message.absent() };
                stream::unfold(gap, |mut gap| async move { Some((gap.next().await?, gap)) }).boxed()
            }
            None => stream::once(ready(Event::lost(&event.topic, message.absent()))).boxed(),
        };
        Some(earlier.chain(stream::once(ready(message.into_event(&event.topic)))).boxed())
    }
}

impl Gap {
    /// The next page, or the number of trades that cannot be fetched.
    async fn next(&mut self) -> Option<Event> {
        let left = self.until.checked_sub(self.after).filter(|left| *left > 0)?;
        let event = self.fetch(left).await.unwrap_or_else(|| Event::lost(&self.topic, left));
        self.after += event.n;
        Some(event)
    }

    /// `None` if the owner does not answer, or has begun another epoch.
    async fn fetch(&self, left: u64) -> Option<Event> {
        let since = Since::new(&self.epoch, self.after).ok()?;
        let limit = usize::try_from(left).unwrap_or(usize::MAX).min(TRADES_PER_MESSAGE);
        let market = self.code.core.market.clone();
        let symbol = self.symbol.clone();
        let read = self.code.node_runtime.run(async move { market.trades(symbol, Some(since), limit).await });
        let json = read.await.ok()?.ok()?.to_json();
        let page = serde_json::from_slice::<Trades<'_>>(&json).ok()?;
        if page.epoch != self.epoch || page.n == 0 || page.seq != self.after + page.n {
            return None;
        }
        Some(match page.absent() {
            0 => page.into_event(&self.topic),
            forgotten => Event::dropped(&self.topic, forgotten.min(left)),
        })
    }
}

impl Trades<'_> {
    /// How many earlier trades were conflated into this message, and are missing from it.
    fn absent(&self) -> u64 {
        self.n.saturating_sub(self.trades.len() as u64)
    }

    /// An event that stands only for the trades in it.
    fn into_event(self, topic: &Topic) -> Event {
        let n = self.trades.len() as u64;
        let json = serde_json::to_vec(&Self { n, ..self }).expect("JSON can be written to memory");
        Event {
            topic: topic.clone(),
            name: TRADES_EVENT.into(),
            payload: Payload::json(json.into()),
            n,
            is_missed: false,
        }
    }
}
