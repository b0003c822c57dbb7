//! Publishes the quotes of custom code.
//!
//! Their publisher's name has a reserved prefix, by which every node recognizes their origin. Quote functions skip such
//! quotes, so that a result never causes another call.

use parking_lot::Mutex;
use tickwire_market::{Answer, CUSTOM_CODE_PREFIX, IngestReport, Market};
use tickwire_pubsub::json::append_members;

use crate::{Error, Node, Payload, spans};

/// Gives each quote a publisher and a `pseq`, so that it can be retried safely on the way to its owner.
pub(crate) struct Publisher {
    /// It is new after each start, because `pseq` starts again from 0.
    name: String,
    /// It stays locked until the quote is on its way, because a quote that is overtaken would count as a duplicate.
    pseq: Mutex<u64>,
}

impl Node {
    /// Publishes a quote, such as `json!({"symbol": "EURUSD.FAIR", "last": 1.0854})`. It has the fields of
    /// `POST /v1/quotes`, without `publisher` and `pseq`. The functions of `App::quotes` do not get it, so no loop can
    /// start.
    ///
    /// This does not wait for the owner of the symbol. If another node rejects the quote, that is counted and logged.
    ///
    /// # Errors
    /// The code of the rejection, such as `malformed`, `invalid_price` or `busy`.
    pub fn publish(&self, quote: impl Into<Payload>) -> Result<(), Error> {
        let code = &self.0;
        let _runtime = code.node_runtime.enter();
        match code.publisher.offer(&code.core.market, &quote.into())? {
            Answer::Ready(report) => accepted(&report),
            Answer::Waiting(report) => {
                code.node_runtime.spawn("app quote", async move { drop(accepted(&report.await)) });
                Ok(())
            }
        }
    }

    /// Like [`publish`](Self::publish), but waits for the owner of the symbol. Use it for the deltas of an order book,
    /// such as `json!({"symbol": "ACME", "book": "delta", "book_seq": 8, "bids": [["9.5", "0"]]})`, and answer
    /// `book_gap` with a snapshot.
    ///
    /// # Errors
    /// The code of the rejection on any node, such as `invalid_book`, `book_gap`, `book_taken` or `busy`.
    pub async fn publish_acked(&self, record: impl Into<Payload>) -> Result<(), Error> {
        let answer = {
            let _runtime = self.0.node_runtime.enter();
            self.0.publisher.offer(&self.0.core.market, &record.into())?
        };
        accepted(&answer.wait().await)
    }
}

impl Publisher {
    pub(crate) fn new() -> Self {
        Self { name: format!("{CUSTOM_CODE_PREFIX}{:016x}", fastrand::u64(..)), pseq: Mutex::new(0) }
    }

    /// Offers a record in JSON. Call it within the node's runtime.
    fn offer(&self, market: &Market, record: &Payload) -> Result<Answer<IngestReport>, Error> {
        let fields = record.bytes().trim_ascii();
        if !fields.starts_with(b"{") || !fields.ends_with(b"}") {
            return Err(Error::reported("malformed", "a quote must be a JSON object"));
        }

        let mut pseq = self.pseq.lock();
        *pseq += 1;
        let mark = format!(r#""publisher":"{}","pseq":{pseq}"#, self.name);
        let mut json = Vec::new();
        append_members(&mut json, fields, |json| json.extend_from_slice(mark.as_bytes()));

        let decoded = market.field_names().decode_json(&json, 1);
        let mut batch = decoded.map_err(|error| Error::reported("malformed", error.to_string()))?;

        // The market trusts the names of publishers that come from within the node.
        if batch.quotes().filter_map(|quote| quote.mark()).any(|mark| mark.publisher != self.name) {
            return Err(Error::reported("malformed", "a quote must not have its own publisher"));
        }

        if let Some(cause) = spans::current() {
            batch = batch.traced(cause);
        }
        Ok(market.offer(batch))
    }
}

/// Turns a rejection into an error, which is counted and logged.
fn accepted(report: &IngestReport) -> Result<(), Error> {
    let Some(rejected) = report.rejected.first() else { return Ok(()) };
    Err(Error::reported(rejected.rejection.label(), rejected.rejection.to_string()))
}
