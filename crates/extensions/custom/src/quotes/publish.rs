//! Quotes that own code publishes.
//!
//! The taps recognise them by their origin, so that no result causes another call.

use tickwire_devices::effects::accepted;
use tickwire_market::{Answer, IngestReport};

use crate::{Error, Node, Payload, spans};

impl Node {
    /// Publishes a quote, such as `json!({"symbol": "EURUSD.FAIR", "last": 1.0854})`. It has the fields of `POST /v1/quotes`, without `publisher` and
    /// `pseq`. The functions of `App::quotes` do not get it, so no loop can start.
    ///
    /// This does not wait for the owner of the symbol. If another node rejects the quote, that is counted and logged.
    ///
    /// # Errors
    /// The code of the rejection, such as `malformed`, `invalid_price` or `busy`.
    pub fn publish(&self, quote: impl Into<Payload>) -> Result<(), Error> {
        let user_code = &self.0;
        let _runtime = user_code.gateway.runtime.enter();
        match self.offer_record(&quote.into())? {
            Answer::Ready(report) => accepted(&report).map_err(Error::of_effect),
            Answer::Waiting(report) => {
                user_code
                    .spawn_beside("app quote", async move { drop(accepted(&report.await).map_err(Error::of_effect)) });
                Ok(())
            }
        }
    }

    /// Like [`publish`](Self::publish), but waits for the owner of the symbol. Use it for the deltas of an order book, such as
    /// `json!({"symbol": "ACME", "book": "delta", "book_seq": 8, "bids": [["9.5", "0"]]})`, and answer `book_gap` with a snapshot.
    ///
    /// # Errors
    /// The code of the rejection on any node, such as `invalid_book`, `book_gap`, `book_taken` or `busy`.
    pub async fn publish_acked(&self, record: impl Into<Payload>) -> Result<(), Error> {
        let answer = {
            let _runtime = self.0.gateway.runtime.enter();
            self.offer_record(&record.into())?
        };
        accepted(&answer.wait().await).map_err(Error::of_effect)
    }

    fn offer_record(&self, record: &Payload) -> Result<Answer<IngestReport>, Error> {
        self.0.publisher.publish(&self.0.core.market, record.bytes(), spans::current()).map_err(Error::of_effect)
    }
}
