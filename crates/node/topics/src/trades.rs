//! The topic type of `trades:SYMBOL`: the newest trades, and then every later one.

mod protobuf;

use bytes::Bytes;
use tickwire_access::settings::Precedence;
use tickwire_market::{Answer, JoinedTrades, Market, TRADES_PER_MESSAGE, TRADES_PREFIX, TradeJoin};
use tickwire_pubsub::Pattern;

use super::ticker::{not_read, symbol_after};
use crate::{
    reading::GrpcMessage,
    reading::{OpenRequest, Opened, Opening, ReadError, ReadParams, Subject, TopicType, Updates, params::read_limit},
};

/// The number of trades in a snapshot, unless the client asks for another one.
pub const SNAPSHOT_TRADES: usize = 50;

#[derive(Debug)]
pub struct TradesTopicType(pub Market);

impl TopicType for TradesTopicType {
    fn patterns(&self) -> Vec<(Pattern, Precedence)> {
        vec![(Pattern::Prefix(TRADES_PREFIX.into()), Precedence::Reserved)]
    }

    fn resolve(&self, name: &str) -> Result<Subject, ReadError> {
        symbol_after(TRADES_PREFIX, name)
    }

    fn read_params(&self, json: &[u8]) -> Result<ReadParams, String> {
        let params = ReadParams::read(json)?;
        let expected = |_| format!("limit must be a whole number from 0 to {TRADES_PER_MESSAGE}");
        Ok(ReadParams { limit: read_limit(json, 0..=TRADES_PER_MESSAGE).map_err(expected)?, ..params })
    }

    fn open(&self, OpenRequest { permit, params, .. }: OpenRequest<'_>) -> Opening {
        let join = TradeJoin {
            symbol: permit.symbol().expect("the name of trades has a symbol").clone(),
            topic: permit.topic().clone(),
            since: params.since,
            limit: params.limit.unwrap_or(SNAPSHOT_TRADES),
        };
        let market = self.0.clone();
        let name = permit.name().clone();
        Answer::Waiting(Box::pin(async move {
            let JoinedTrades { reply, floor: position, reader } =
                market.join_trades(join).await.map_err(|error| not_read(&name, error))?;
            Ok(Opened::new(reply, position, reader))
        }))
    }

    fn updates(&self) -> Updates {
        Updates::Log
    }

    fn opens_at_edge_nodes(&self) -> bool {
        true
    }

    fn to_protobuf(&self, _: &str, _: Option<&str>, json: &Bytes) -> Option<GrpcMessage> {
        protobuf::message(json)
    }
}
