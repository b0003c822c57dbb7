//! What a node can do. A node names its capabilities in its hello, and these names must not change.

use crate::wire::count_skipped;

/// The capabilities of version 0.4.0. Every peer has them, but nodes of 0.4.0 and 0.5.0 still look for each name.
const BASELINE: [&str; 11] =
    ["relay", "rest", "forward", "confirm", "state", "open", "symbols", "attract", "sessions", "trades", "logic"];

/// The capabilities of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Capabilities {
    /// Has all of [`BASELINE`].
    pub(crate) baseline: bool,
    /// Reads several updates in one message, and packed replicas.
    pub(crate) batch: bool,
    /// Keeps order books.
    pub(crate) books: bool,
    /// Reads records that change only the status of a symbol.
    pub(crate) notices: bool,
    /// Reads packed quotes, and merges the missed updates of a join if asked to.
    pub(crate) compact: bool,
    /// Gives the new owner of a symbol the recent bars in its store.
    pub(crate) history: bool,
    /// Keeps summaries of days, reads named fields, and sends rows to their followers.
    pub(crate) days: bool,
    /// Reads zero and negative prices.
    pub(crate) signed: bool,
    /// Encrypts its links if it has a secret.
    pub(crate) encrypt: bool,
}

impl Capabilities {
    /// The capabilities of this version.
    pub(crate) const OWN: Self = Self {
        baseline: true,
        batch: true,
        books: true,
        notices: true,
        compact: true,
        history: true,
        days: true,
        signed: true,
        encrypt: true,
    };

    pub(crate) fn write(self) -> Vec<String> {
        let baseline = BASELINE.into_iter().filter(|_| self.baseline);
        let later = [
            self.batch.then_some("batch"),
            self.books.then_some("books"),
            self.notices.then_some("notices"),
            self.compact.then_some("compact"),
            self.history.then_some("history"),
            self.days.then_some("days"),
            self.signed.then_some("signed"),
            self.encrypt.then_some("encrypt"),
        ];
        baseline.chain(later.into_iter().flatten()).map(str::to_owned).collect()
    }

    /// Reads the names in a hello. Those of a newer version are counted.
    pub(crate) fn read(names: &[String]) -> Self {
        let known = Self::OWN.write();
        count_skipped("capability", names.iter().filter(|name| !known.contains(name)).count());
        let has = |wanted: &str| names.iter().any(|name| name == wanted);
        Self {
            baseline: BASELINE.into_iter().all(has),
            batch: has("batch"),
            books: has("books"),
            notices: has("notices"),
            compact: has("compact"),
            history: has("history"),
            days: has("days"),
            signed: has("signed"),
            encrypt: has("encrypt"),
        }
    }
}
