//! The request of a reader for trades, and the owner's answer.

use bytes::Bytes;
use tickwire_pubsub::{Stamp, Topic};
use tickwire_quotes::write_integer;

use super::{TradeRecord, TradeRun};
use crate::{Since, Symbol};

/// The beginning of the topics on which clients read trades.
pub const TRADES_PREFIX: &str = "trades:";

/// The event of their messages.
pub const TRADES_EVENT: &str = "trades";

/// The most trades in a message to a client, about 110 KiB.
pub const TRADES_PER_MESSAGE: usize = 1_000;

/// The beginning of the topics between nodes. No client can use a name that begins with the first character, and the internal topics of rooms have it
/// only once.
const INTERNAL_PREFIX: &str = "\u{1}\u{1}trades:";

/// The topic on which the owner of a symbol sends its trades to the nodes with readers.
pub(crate) fn internal_topic(symbol: &Symbol) -> Topic {
    Topic::new(&format!("{INTERNAL_PREFIX}{symbol}")).expect("a symbol is much shorter than the longest topic")
}

/// The symbol, if this is a topic on which nodes send each other trades.
#[must_use]
pub fn symbol_of_internal_topic(topic: &Topic) -> Option<Symbol> {
    Symbol::new(topic.strip_prefix(INTERNAL_PREFIX)?).ok()
}

/// Which trades after a position are returned if there are too many.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadOrder {
    Newest,
    Oldest,
    /// The oldest ones. A position in another epoch stands for the start of the current one.
    Following,
}

/// A request for the trades of a symbol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TradeQuery {
    pub(crate) symbol: Symbol,
    pub(crate) since: Option<Since>,
    /// The most trades if the position is absent or unknown. The newest ones are returned.
    pub(crate) limit: usize,
    /// The most trades after a known position.
    pub(crate) resume_limit: usize,
    pub(crate) order: ReadOrder,
}

/// Trades of a symbol in the order of their arrival.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TradePage {
    pub(crate) run: TradeRun,
    /// The number after which the reader wanted the trades, if it is one of this epoch.
    pub(super) after: Option<u64>,
}

impl TradePage {
    /// The answer for a symbol without trades. Its position is before all epochs.
    pub(crate) fn empty(query: &TradeQuery) -> Self {
        Self { run: TradeRun::default(), after: query.since.as_ref().is_some_and(is_before_all).then_some(0) }
    }

    /// Whether the position of the reader was found.
    pub(crate) fn continues(&self) -> bool {
        self.after.is_some()
    }

    /// The reply to a join, and the body of `GET /v1/trades`.
    #[must_use]
    pub fn to_json(&self) -> Bytes {
        let shown = self.run.records.len() as u64;
        let n = self.after.map_or(shown, |after| self.run.last.seq - after);
        let mut out = message_json(self.run.records.iter(), self.run.last, n);
        out.pop();
        out.extend_from_slice(format!(",\"recovered\":{}}}", self.after.is_some() && n == shown).as_bytes());
        out.into()
    }
}

/// Whether a reader has got its position before the first trade of the symbol.
pub(super) fn is_before_all(since: &Since) -> bool {
    since.seq() == 0 && since.epoch() == Stamp::default().epoch.tag().as_str()
}

/// The payload of a message that stands for `n` trades.
pub(super) fn message_json<'a>(records: impl Iterator<Item = &'a TradeRecord>, last: Stamp, n: u64) -> Vec<u8> {
    let mut out = b"{\"trades\":[".to_vec();
    for record in records {
        record.write_json(&mut out);
        out.push(b',');
    }
    out.pop_if(|byte| *byte == b',');
    out.extend_from_slice(b"],\"epoch\":\"");
    out.extend_from_slice(last.epoch.tag().as_str().as_bytes());
    out.extend_from_slice(b"\",\"seq\":");
    write_integer(&mut out, last.seq);
    out.extend_from_slice(b",\"n\":");
    write_integer(&mut out, n);
    out.push(b'}');
    out
}
