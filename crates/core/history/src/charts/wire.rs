//! The requests for bars, in protobuf. They use the bulk lane, so that they do not delay interest and claims.

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tickwire_bars::{BarPrice, BarsQuery, SeriesAnswer, decode_series_answer, encode_series_answer};
use tickwire_market::Symbol;
use tickwire_proto::mesh::v1 as pb;
use tickwire_pubsub::{
    Lane,
    requests::{Request, write_message},
};

/// Reads the bars of a symbol from its owner. The answer is `None` if another node owns the symbol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadBars {
    /// The instrument.
    pub symbol: Symbol,
    /// Their interval, time and number.
    pub query: BarsQuery,
    /// `None`: the mid price, or trades if the symbol has only bars of these.
    pub price: Option<BarPrice>,
}

/// Follows the interval in a request for bars of trades.
const OF_TRADES: &str = ":trade";

/// Reads the rows with the bars of a symbol that the node has in its own store. The answer is `None` if the store does not work.
#[derive(Debug)]
pub struct ReadBarRows(pub ReadBars);

impl Request for ReadBars {
    type Answer = Option<SeriesAnswer>;
    const NUMBER: u32 = 10;
    const ANSWER_NUMBER: u32 = 10;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(&bars_request(self), body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        read_bars_request(pb::ServerBarsRequest::decode(body).ok()?)
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        let bars = answer.as_ref().map(encode_series_answer).unwrap_or_default();
        write_message(&pb::ServerBars { elsewhere: answer.is_none(), bars }, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        let pb::ServerBars { elsewhere, bars } = pb::ServerBars::decode(body).ok()?;
        Some(if elsewhere { None } else { Some(decode_series_answer(bars).ok()?) })
    }
}

/// Encodes a request.
#[must_use]
pub fn bars_request(request: &ReadBars) -> pb::ServerBarsRequest {
    let BarsQuery { interval, from, to, limit } = request.query;
    pb::ServerBarsRequest {
        symbol: request.symbol.as_str().to_owned(),
        interval: [interval.name(), if request.price == Some(BarPrice::Trade) { OF_TRADES } else { "" }].concat(),
        from,
        to,
        limit: u32::try_from(limit).unwrap_or(u32::MAX),
        or_trades: request.price.is_none(),
    }
}

/// `None` if the request is malformed.
#[must_use]
pub fn read_bars_request(request: pb::ServerBarsRequest) -> Option<ReadBars> {
    let pb::ServerBarsRequest { symbol, interval, from, to, limit, or_trades } = request;
    let (interval, price) = match interval.strip_suffix(OF_TRADES) {
        Some(interval) => (interval, Some(BarPrice::Trade)),
        None => (interval.as_str(), (!or_trades).then_some(BarPrice::Mid)),
    };
    let query = BarsQuery { interval: interval.parse().ok()?, from, to, limit: limit as usize };
    Some(ReadBars { symbol: Symbol::new(&symbol).ok()?, query, price })
}

impl Request for ReadBarRows {
    type Answer = Option<Vec<Bytes>>;
    const NUMBER: u32 = 13;
    const ANSWER_NUMBER: u32 = 12;

    fn lane(&self) -> Lane {
        Lane::Bulk
    }

    fn encode(&self, body: &mut BytesMut) {
        write_message(&bars_request(&self.0), body);
    }

    fn decode(body: Bytes) -> Option<Self> {
        read_bars_request(pb::ServerBarsRequest::decode(body).ok()?).map(Self)
    }

    fn encode_answer(answer: &Self::Answer, body: &mut BytesMut) {
        write_message(&pb::ServerBarRows { failed: answer.is_none(), rows: answer.clone().unwrap_or_default() }, body);
    }

    fn decode_answer(body: Bytes) -> Option<Self::Answer> {
        let pb::ServerBarRows { rows, failed } = pb::ServerBarRows::decode(body).ok()?;
        Some((!failed).then_some(rows))
    }
}
