//! Decides when a symbol moves to the node where its quotes arrive, and when it goes back. Pure. The ADR *symbols-follow-quotes* has the rules.

use std::time::{Duration, Instant};

use tickwire_faults::{AttractionMutation, mutated};

/// In a larger cluster one node would have too many times its share of the symbols, and too many nodes to send their updates to.
const NODES_MAX: usize = 8;

/// The time over which a node counts its quotes.
const RATE_TIME: Duration = Duration::from_millis(250);

/// When a node takes the symbols whose quotes arrive at it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct AttractionConfig {
    /// The node takes further symbols until it owns this many. 0: it takes none.
    pub symbols_max: usize,
    /// The quotes per second from which it takes symbols. Below that, forwarding costs little, and the symbols stay spread.
    pub rate_min: u32,
    /// How long the quotes of a node must have been the only ones of their symbols.
    pub steady_time: Duration,
    /// How long a symbol stays after the last quote that arrived at its new owner.
    pub stay_time: Duration,
}

impl Default for AttractionConfig {
    fn default() -> Self {
        Self {
            symbols_max: 10_000,
            rate_min: 400,
            steady_time: Duration::from_millis(500),
            stay_time: Duration::from_secs(60),
        }
    }
}

impl AttractionConfig {
    /// How many symbols each other node may hand to a node that owns this many. All of them may do so at once, and once more before they learn the new
    /// number.
    pub(crate) fn room(&self, owned: usize, nodes: usize) -> u32 {
        let owned = if mutated(AttractionMutation::AttractionUnbounded) { 0 } else { owned };
        let free = if nodes <= NODES_MAX { self.symbols_max.saturating_sub(owned) } else { 0 };
        u32::try_from(free.div_ceil(2 * nodes.max(1))).unwrap_or(u32::MAX)
    }

    /// Whether a node must give all attracted symbols back, because the cluster or its own share has grown. The margin keeps it from taking and giving
    /// the same symbols in turn.
    pub(crate) fn is_exceeded(&self, owned: usize, nodes: usize) -> bool {
        nodes > NODES_MAX || owned > self.symbols_max.saturating_add(self.symbols_max / 2)
    }
}

/// Where a quote has entered the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Entrance {
    /// At this node.
    Here,
    /// At the node with this fingerprint.
    Peer(u64),
}

/// Where the quotes of a symbol arrive, as its owner sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Arrivals {
    /// There was no quote since this node owns the symbol.
    #[default]
    Unknown,
    /// The entrance and the time of the last quote.
    Last(Entrance, Instant),
    /// This node has attracted the symbol. Its last quote arrived here at this time.
    Attracted(Instant),
}

/// A hint of one quote at the best place for its symbol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hint {
    /// Nothing.
    None,
    /// The quote before it came the same way, a short time ago.
    Repeated,
    /// The quote before it came another way.
    Switched,
}

impl Arrivals {
    /// Notes a quote. A symbol with longer pauses than a quarter of `stay_time` does not move, because it might go back before its next quote.
    pub(crate) fn note(&mut self, entrance: Entrance, now: Instant, stay_time: Duration) -> Hint {
        let (next, hint) = match *self {
            Self::Attracted(_) if entrance == Entrance::Here => (Self::Attracted(now), Hint::None),
            Self::Attracted(_) => (*self, Hint::None),
            Self::Last(last, _) if last != entrance => (Self::Last(entrance, now), Hint::Switched),
            Self::Last(Entrance::Peer(_), at) if now.saturating_duration_since(at) < stay_time / 4 => {
                (Self::Last(entrance, now), Hint::Repeated)
            }
            Self::Last(..) | Self::Unknown => (Self::Last(entrance, now), Hint::None),
        };
        *self = next;
        hint
    }

    /// Ends the attraction if no quote has arrived here for `stay_time`. Returns whether it has ended.
    pub(crate) fn expire(&mut self, now: Instant, stay_time: Duration) -> bool {
        let is_over = matches!(*self, Self::Attracted(at) if now.saturating_duration_since(at) >= stay_time)
            && !mutated(AttractionMutation::AttractedForGood);
        if is_over {
            *self = Self::Unknown;
        }
        is_over
    }

    pub(crate) fn is_attracted(&self) -> bool {
        matches!(self, Self::Attracted(_)) && !mutated(AttractionMutation::AttractedHandedBack)
    }
}

/// Since when the quotes that a peer forwards have been the only ones of their symbols. A load balancer that spreads requests never gets far.
#[derive(Debug, Default)]
pub(crate) struct Steadiness(Option<Instant>);

impl Steadiness {
    /// Notes a request, and returns for how long the peer has been steady. A few symbols with a second publisher do not count.
    pub(crate) fn note(&mut self, quotes: usize, switched: usize, now: Instant) -> Duration {
        if 10 * switched > quotes && !mutated(AttractionMutation::AttractedByAnyQuote) {
            self.0 = None;
        }
        now.saturating_duration_since(*self.0.get_or_insert(now))
    }
}

/// Measures the quotes per second that arrive at a node.
#[derive(Debug, Default)]
pub(crate) struct QuoteRate {
    /// The start of the current measurement, and the number of all quotes until then.
    start: Option<(Instant, u64)>,
    per_second: u128,
}

impl QuoteRate {
    /// The rate of the last complete measurement. `total` is the number of all quotes so far.
    pub(crate) fn at(&mut self, total: u64, now: Instant) -> u128 {
        let (since, before) = *self.start.get_or_insert((now, total));
        let time = now.saturating_duration_since(since);
        if time >= RATE_TIME {
            self.per_second = u128::from(total.saturating_sub(before)) * 1_000 / time.as_millis();
            self.start = Some((now, total));
        }
        self.per_second
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STAY: Duration = Duration::from_secs(60);

    fn seconds_from(start: Instant) -> impl Fn(u64) -> Instant {
        move |seconds| start + Duration::from_secs(seconds)
    }

    #[test]
    fn only_frequent_quotes_from_one_peer_ask_for_a_move() {
        let mut arrivals = Arrivals::default();
        let at = seconds_from(Instant::now());
        let a = Entrance::Peer(1);
        let b = Entrance::Peer(2);
        let here = Entrance::Here;
        let quotes = [(a, 0), (a, 1), (a, 16), (b, 17), (here, 18), (here, 19)];
        let hints = quotes.map(|(entrance, second)| arrivals.note(entrance, at(second), STAY));
        assert_eq!(hints, [Hint::None, Hint::Repeated, Hint::None, Hint::Switched, Hint::Switched, Hint::None]);
    }

    #[test]
    fn attracted_symbol_stays_while_some_quotes_arrive_here() {
        let at = seconds_from(Instant::now());
        let mut arrivals = Arrivals::Attracted(at(0));
        for (entrance, second) in [(Entrance::Here, 50), (Entrance::Peer(1), 100), (Entrance::Peer(1), 101)] {
            assert_eq!(arrivals.note(entrance, at(second), STAY), Hint::None);
        }
        assert!(!arrivals.expire(at(109), STAY) && arrivals.is_attracted());
        assert!(arrivals.expire(at(110), STAY) && !arrivals.is_attracted());
    }

    #[test]
    fn room_ends_at_the_bound_and_in_large_clusters() {
        let config = AttractionConfig { symbols_max: 600, ..AttractionConfig::default() };
        assert_eq!(
            [(0, 3), (599, 3), (600, 3), (0, 9)].map(|(owned, nodes)| config.room(owned, nodes)),
            [100, 1, 0, 0]
        );
        let exceeded = [(900, 8), (901, 8), (1, 9)].map(|(owned, nodes)| config.is_exceeded(owned, nodes));
        assert_eq!(exceeded, [false, true, true]);
    }

    #[test]
    fn rate_falls_after_a_pause() {
        let mut rate = QuoteRate::default();
        let at = seconds_from(Instant::now());
        let rates = [(7, 0), (507, 1), (508, 1), (600, 94)].map(|(total, second)| rate.at(total, at(second)));
        assert_eq!(rates, [0, 500, 500, 1]);
    }
}
