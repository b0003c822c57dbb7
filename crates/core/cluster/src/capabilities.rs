//! What a node can do that nodes of version 0.2.0 cannot. A node names its capabilities in its hello.

use crate::wire::count_skipped;

/// The capabilities of a node. The names on the wire must not change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Capabilities {
    /// Passes broadcasts on to other nodes.
    pub(crate) relay: bool,
    /// Knows that the bulk stream of a link may rest.
    pub(crate) rest: bool,
    /// Forwards messages between two other nodes, and uses indirect links itself.
    pub(crate) forward: bool,
    /// Tells new followers of a symbol the newest sequence number.
    pub(crate) confirm: bool,
    /// Keeps copies of shared states.
    pub(crate) state: bool,
    /// Opens a link whichever name is lower, and accepts such a link. One direction of the network is then enough.
    pub(crate) open: bool,
    /// Accepts symbols with `^`, `=` and `&`.
    pub(crate) symbols: bool,
    /// Knows that symbols can move to the node where their quotes arrive.
    pub(crate) attract: bool,
    /// Hands the sessions of devices over with forwarding and a barrier.
    pub(crate) sessions: bool,
    /// Remembers trades, and applies their corrections.
    pub(crate) trades: bool,
    /// Keeps the versions of scripts, and hides them from clients.
    pub(crate) logic: bool,
    /// Reads several updates in one message, and packed replicas.
    pub(crate) batch: bool,
    /// Keeps order books.
    pub(crate) books: bool,
}

impl Capabilities {
    /// The capabilities of this version.
    pub(crate) const OWN: Self = Self {
        relay: true,
        rest: true,
        forward: true,
        confirm: true,
        state: true,
        open: true,
        symbols: true,
        attract: true,
        sessions: true,
        trades: true,
        logic: true,
        batch: true,
        books: true,
    };

    pub(crate) fn write(self) -> Vec<String> {
        let named = [
            ("relay", self.relay),
            ("rest", self.rest),
            ("forward", self.forward),
            ("confirm", self.confirm),
            ("state", self.state),
            ("open", self.open),
            ("symbols", self.symbols),
            ("attract", self.attract),
            ("sessions", self.sessions),
            ("trades", self.trades),
            ("logic", self.logic),
            ("batch", self.batch),
            ("books", self.books),
        ];
        named.into_iter().filter(|(_, is_named)| *is_named).map(|(name, _)| name.to_owned()).collect()
    }

    /// Reads the names in a hello. Those of a newer version are counted.
    pub(crate) fn read(names: &[String]) -> Self {
        let mut capabilities = Self::default();
        let mut unknown = 0;
        for name in names {
            match name.as_str() {
                "relay" => capabilities.relay = true,
                "rest" => capabilities.rest = true,
                "forward" => capabilities.forward = true,
                "confirm" => capabilities.confirm = true,
                "state" => capabilities.state = true,
                "open" => capabilities.open = true,
                "symbols" => capabilities.symbols = true,
                "attract" => capabilities.attract = true,
                "sessions" => capabilities.sessions = true,
                "trades" => capabilities.trades = true,
                "logic" => capabilities.logic = true,
                "batch" => capabilities.batch = true,
                "books" => capabilities.books = true,
                _ => unknown += 1,
            }
        }
        count_skipped("capability", unknown);
        capabilities
    }
}
