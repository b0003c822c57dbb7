//! The channels of `trades:SYMBOL`: the newest trades, and then every later one.

use serde::Deserialize;
use serde_json::json;
use tickwire_channels::{
    Channel, Context, Flow, JoinRequest, Joined, Joining, Kind, Refusal, Status, channel::reason_payload,
};
use tickwire_market::{
    JoinedTrades, LatestError, Market, Symbol, TRADES_PER_MESSAGE, TRADES_PREFIX, TradeJoin, TradeReader,
};
use tickwire_pubsub::Payload;

use super::ticker::{read_params, refuse_params, refuse_symbol};
use crate::access::gate::Gates;

/// The number of trades in a snapshot, unless the client asks for another one.
pub(crate) const SNAPSHOT_TRADES: usize = 50;

/// A channel with the trades of a symbol. It needs no `[[channel]]` of its own.
#[derive(Debug)]
pub(crate) struct TradesKind {
    pub(crate) market: Market,
    /// The rights to read the tickers.
    pub(crate) gates: Gates,
}

impl Kind for TradesKind {
    fn join(&self, request: JoinRequest) -> Joining {
        let symbol = match Symbol::new(request.topic.strip_prefix(TRADES_PREFIX).unwrap_or_default()) {
            Ok(symbol) => symbol,
            Err(error) => return refuse_symbol(&error).into(),
        };
        let ticker = symbol.ticker_topic();
        let Some(gate) = self.gates.find(&ticker) else { return Refusal::reason("unmatched topic").into() };
        if !gate.may_join(&request.socket, &ticker) {
            return Refusal::reason("unauthorized").into();
        }
        let params = request.params.bytes();
        let ((since, min_interval), limit) = match read_params(params).and_then(|it| Ok((it, read_limit(params)?))) {
            Ok(params) => params,
            Err(message) => return refuse_params(&message).into(),
        };
        let join = TradeJoin { symbol, topic: request.topic.clone(), since, limit };
        let market = self.market.clone();
        Joining::later(async move {
            let JoinedTrades { reply, floor, reader } = market.join_trades(join).await.map_err(refuse)?;
            let joined = Joined::new(TradesChannel { _reader: reader }).reply(Payload::Json(reply)).floor(floor);
            Ok(match min_interval {
                Some(interval) => joined.min_interval(interval),
                None => joined,
            })
        })
    }
}

fn refuse(error: LatestError) -> Refusal {
    match error {
        LatestError::UnknownSymbol => Refusal::reason("unknown symbol"),
        LatestError::OwnerUnreachable => {
            let payload = json!({"reason": "owner_unreachable", "message": error.to_string()});
            Refusal(Payload::Json(payload.to_string().into()))
        }
    }
}

/// Reads the number of trades in the snapshot.
fn read_limit(params: &[u8]) -> Result<usize, String> {
    #[derive(Deserialize)]
    struct Params {
        /// Some JSON libraries write whole numbers as `100.0`.
        limit: Option<f64>,
    }
    if !params.trim_ascii_start().starts_with(b"{") {
        return Ok(SNAPSHOT_TRADES);
    }
    let expected = || format!("limit must be a whole number from 0 to {TRADES_PER_MESSAGE}");
    let Params { limit } = serde_json::from_slice(params).map_err(|_| expected())?;
    let Some(asked) = limit else { return Ok(SNAPSHOT_TRADES) };
    (0..=TRADES_PER_MESSAGE).find(|limit| *limit as f64 == asked).ok_or_else(expected)
}

/// Keeps the trades coming until the client leaves.
struct TradesChannel {
    _reader: TradeReader,
}

impl Channel for TradesChannel {
    fn handle(&mut self, _event: &str, _payload: &Payload, context: &mut Context<'_>) -> Flow {
        context.reply(Status::Error, reason_payload("unhandled event"));
        Flow::Continue
    }
}
