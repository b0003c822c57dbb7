//! Adds quote functions to a program.

use serde::{Serialize, de::DeserializeOwned};
use tickwire_custom::QuotesEntry;

use crate::{App, Error, Update, app::typed};

impl<T: Send + Sync + 'static> App<T> {
    /// Adds a function that follows one symbol (`EURUSD`) or all symbols with a prefix (`EUR*`). The node that owns a
    /// symbol calls it.
    ///
    /// - **It may be slow.** It has its own thread with a low priority. Updates that wait for it are
    ///   [conflated](Update::n).
    /// - **`S` is the state of one symbol.** It moves with the symbol to other nodes, as JSON of at most 1 MiB. After a
    ///   panic, or a crash of the node, the symbol begins [again](Update::is_first) with the default. An error is
    ///   reported, and the state stays.
    /// - It does not get the quotes of [`Node::publish`](crate::Node::publish).
    ///
    /// ```no_run
    /// use tickwire::{App, Error, Node, Update, json};
    ///
    /// fn highest(node: &Node, high: &mut f64, update: &Update) -> Result<(), Error> {
    ///     *high = high.max(update.high().unwrap_or_default());
    ///     node.publish(json!({"symbol": format!("{}.HIGH", update.symbol()), "last": high}))
    /// }
    ///
    /// App::new(async |node| Ok(node)).quotes("highest", "EUR*", highest).main();
    /// ```
    pub fn quotes<S>(
        mut self,
        name: &'static str,
        symbols: &'static str,
        work: impl Fn(&T, &mut S, &Update) -> Result<(), Error> + Send + Sync + 'static,
    ) -> Self
    where
        S: Default + Serialize + DeserializeOwned + Send + 'static,
    {
        let entry = QuotesEntry::new(name, symbols, move |value, state, update| work(&typed(value), state, update));
        self.program.quotes.push(entry);
        self
    }
}
