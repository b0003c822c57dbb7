//! Quotes that own code publishes.
//!
//! The taps recognise them by the name of their publisher, so that no result causes another call.

use tickwire_market::{Answer, Quote};

use crate::programs::{
    effects::accepted,
    own::{Error, Node, Payload, spans},
};

/// The beginning of the publishers' names.
pub(in crate::programs::own) const PUBLISHER: &str = "tickwire-app-";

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
        let _runtime = own.parts.gateway.runtime.enter();
        match own
            .publisher
            .publish(&own.parts.market, quote.into().bytes(), spans::current())
            .map_err(Error::of_effect)?
        {
            Answer::Ready(report) => accepted(&report).map_err(Error::of_effect),
            Answer::Waiting(report) => {
                own.spawn_beside("app quote", async move { drop(accepted(&report.await).map_err(Error::of_effect)) });
                Ok(())
            }
        }
    }
}
