//! Quotes that own code publishes.
//!
//! They have a publisher and a `pseq`, as quotes that can be repeated safely. The publisher's name travels with a quote to its owner, also through
//! older nodes. There the taps recognise it, so that no result causes another call.

use parking_lot::Mutex;
use tickwire_market::{Answer, IngestReport, Quote, decode::decode_json};
use tickwire_pubsub::json::append_members;

use crate::own::{Error, Node, Payload, spans};

/// The beginning of the publishers' names.
const PUBLISHER: &str = "tickwire-app-";

/// The own code of one node as a publisher.
#[derive(Debug)]
pub(in crate::own) struct Publisher {
    /// It is new after each start, because `pseq` begins again.
    name: String,
    /// It stays locked until the quote is on its way. A quote that another one overtakes would count as a duplicate.
    pseq: Mutex<u64>,
}

impl Publisher {
    pub(in crate::own) fn new() -> Self {
        Self { name: format!("{PUBLISHER}{:016x}", fastrand::u64(..)), pseq: Mutex::new(0) }
    }
}

/// Whether own code has published a quote, on any node.
pub(super) fn is_own(quote: &Quote) -> bool {
    quote.mark().is_some_and(|mark| mark.publisher.starts_with(PUBLISHER))
}

impl Node {
    /// Publishes a quote, such as `json!({"symbol": "EURUSD.FAIR", "last": 1.0854})`. It has the fields of `POST /v1/quotes`, without `publisher` and
    /// `pseq`. The functions of `App::quotes` do not get it, so no loop can start.
    ///
    /// This does not wait for the owner of the symbol. If another node rejects the quote, that is counted and logged.
    ///
    /// # Errors
    /// The code of the rejection, such as `malformed`, `invalid_price` or `busy`.
    pub fn publish(&self, quote: impl Into<Payload>) -> Result<(), Error> {
        let own = &self.0;
        let quote = quote.into();
        let fields = quote.bytes().trim_ascii();
        if !fields.starts_with(b"{") || !fields.ends_with(b"}") {
            return Err(Error::reported("malformed", "a quote must be a JSON object"));
        }
        let _runtime = own.parts.gateway.runtime.enter();
        let mut pseq = own.publisher.pseq.lock();
        *pseq += 1;
        let mark = format!(r#""publisher":"{}","pseq":{pseq}"#, own.publisher.name);
        let mut json = Vec::new();
        append_members(&mut json, fields, |json| json.extend_from_slice(mark.as_bytes()));
        let mut batch = decode_json(&json, 1).map_err(|error| Error::reported("malformed", error.to_string()))?;
        if let Some(cause) = spans::current() {
            batch = batch.traced(cause);
        }
        let answer = own.parts.market.offer(batch);
        drop(pseq);
        match answer {
            Answer::Ready(report) => check(&report),
            Answer::Waiting(report) => {
                own.spawn_beside("app quote", async move { drop(check(&report.await)) });
                Ok(())
            }
        }
    }
}

fn check(report: &IngestReport) -> Result<(), Error> {
    let Some(rejected) = report.rejected.first() else { return Ok(()) };
    Err(Error::reported(rejected.rejection.label(), rejected.rejection.to_string()))
}
