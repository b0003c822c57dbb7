//! The channels of derived topics.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::json;
use tickwire_channels::{
    Channel, Context, Flow, JoinRequest, Joined, Joining, Kind, Refusal, Status, channel::reason_payload,
};
use tickwire_market::Market;
use tickwire_pubsub::Payload;

use super::{DerivedError, DerivedGuard, DerivedTopics};
use crate::access::gate::Gates;
use crate::access::topic_names::{DerivedTopic, DerivedTopicError};

/// The default and the maximum number of bars in a join reply.
pub(crate) const BARS: usize = 100;
const BARS_MAX: usize = 1_000;

/// A channel with bars, statistics or movers. It needs no `[[channel]]` of its own.
#[derive(Debug)]
pub(crate) struct DerivedKind {
    pub(crate) topics: Arc<DerivedTopics>,
    pub(crate) market: Market,
    /// Who may read the tickers.
    pub(crate) gates: Gates,
}

/// The join parameters. Unknown parameters are ignored, because phoenix.js sends all parameters of the application.
#[derive(Debug, Default, Deserialize)]
#[serde(expecting = "an object of parameters")]
struct Params {
    /// Some JSON libraries write whole numbers as `100.0`.
    limit: Option<f64>,
}

impl Kind for DerivedKind {
    fn join(&self, request: JoinRequest) -> Joining {
        let source = match DerivedTopic::parse(&request.topic) {
            Some(Ok(source)) => source,
            Some(Err(DerivedTopicError::Symbol(error))) => return crate::topics::ticker::refuse_symbol(&error).into(),
            Some(Err(error)) => return refuse(error.code(), &error.to_string()).into(),
            None => return Refusal::reason("unmatched topic").into(),
        };
        let ticker = source.ticker_topic();
        let Some(gate) = self.gates.find(&ticker) else { return Refusal::reason("unmatched topic").into() };
        if !gate.may_join(&request.socket, &ticker) {
            return Refusal::reason("unauthorized").into();
        }
        if source.symbol().is_some_and(|symbol| !self.market.config().symbols.take(symbol)) {
            return Refusal::reason("unknown symbol").into();
        }
        if let Some(Err(error)) = source.symbol().map(|symbol| self.market.check_symbol(symbol)) {
            return crate::topics::ticker::refuse_symbol(&error).into();
        }
        let limit = match read_limit(request.params.bytes()) {
            Ok(limit) => limit,
            Err(message) => return refuse("invalid_params", &message).into(),
        };
        let refused = |error: DerivedError| refuse(error.code(), &error.to_string());
        match self.topics.join(&request.topic, &source, limit) {
            Err(error) => refused(error).into(),
            Ok(join) => Joining::later(async move {
                let (snapshot, guard) = join.wait().await.map_err(refused)?;
                Ok(Joined::new(DerivedChannel { _guard: guard })
                    .reply(Payload::Json(snapshot.reply))
                    .floor(snapshot.floor))
            }),
        }
    }
}

fn refuse(reason: &str, message: &str) -> Refusal {
    Refusal(Payload::Json(json!({"reason": reason, "message": message}).to_string().into()))
}

/// Reads the number of bars.
fn read_limit(params: &[u8]) -> Result<usize, String> {
    // Clients that send no object, for example `null` or `[]`, have no parameters.
    if !params.trim_ascii_start().starts_with(b"{") {
        return Ok(BARS);
    }
    let params: Params = serde_json::from_slice(params).map_err(|error| {
        // The error repeats a value of the wrong type, however long it is.
        let error: String = error.to_string().chars().take(200).collect();
        format!("{error}; expected for example {{\"limit\": {BARS}}}")
    })?;
    let Some(asked) = params.limit else { return Ok(BARS) };
    let limit = (1..=BARS_MAX).find(|limit| *limit as f64 == asked);
    limit.ok_or_else(|| format!("limit is {asked}, expected a whole number from 1 to {BARS_MAX}"))
}

/// Keeps the topic up to date until the client leaves.
struct DerivedChannel {
    _guard: DerivedGuard,
}

impl Channel for DerivedChannel {
    fn handle(&mut self, _event: &str, _payload: &Payload, context: &mut Context<'_>) -> Flow {
        context.reply(Status::Error, reason_payload("unhandled event"));
        Flow::Continue
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_is_a_whole_number_up_to_the_maximum() {
        for text in ["{}", "null", "[]", r#"{"limit":null}"#, r#"{"token":"x"}"#] {
            assert_eq!(read_limit(text.as_bytes()), Ok(BARS), "{text}");
        }
        assert_eq!(read_limit(br#"{"limit":1000}"#), Ok(1_000));
        assert_eq!(read_limit(br#"{"limit":5.0}"#), Ok(5));
        for text in [r#"{"limit":0}"#, r#"{"limit":1001}"#, r#"{"limit":1.5}"#, r#"{"limit":"5"}"#, r#"{"limit":-1}"#] {
            assert!(read_limit(text.as_bytes()).is_err(), "{text}");
        }
    }
}
