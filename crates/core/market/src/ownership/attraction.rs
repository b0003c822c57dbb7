//! Decides when a symbol moves to the node where its quotes arrive, and when it goes back. Pure. docs/design/ownership.md#symbols-follow-their-quotes has the rules.

use std::{
    num::NonZeroU64,
    time::{Duration, Instant},
};

use tickwire_faults::{AttractionMutation, mutated};

tickwire_faults::mutations! {
    /// A deliberate bug in how one node gathers the symbols of a publisher behind a load balancer. The simulator must find each of them.
    HomeMutation:

    /// A symbol moves to any node that gets some of its quotes.
    GatheredByAnyNode,
    /// The home also takes the symbols of a feed that has the same key and keeps its node.
    PinnedSymbolsGathered,
    /// Gathered symbols scatter while the load balancer leaves their home out.
    SpreadSymbolsExpire,
    /// The node that has gathered symbols while their home was down keeps them for good.
    FormerHomeKeepsSymbols,
    /// A symbol with two publishers moves between their homes again and again.
    HomesTakeTurns,
}

/// In a larger cluster one node would have too many times its share of the symbols, and too many nodes to send their updates to.
const NODES_MAX: usize = 8;

/// The time over which a node counts its quotes.
const RATE_TIME: Duration = Duration::from_millis(250);

/// So many requests must show a pattern. The few quotes of quiet symbols can show any pattern by chance.
const EVIDENCE_MIN: u32 = 8;

/// If so many requests in a row have brought a symbol through one node, its publisher probably keeps that node.
const STREAK_OF_PINNED: u8 = 4;

/// When a node takes the symbols whose quotes arrive at it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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

/// Where a request comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) entrance: Entrance,
    /// The fingerprint of the publisher's *home*: the node that gathers its symbols if a load balancer spreads its requests.
    pub(crate) home: Option<NonZeroU64>,
}

impl Origin {
    /// A request of an unknown publisher at this node.
    pub(crate) const HERE: Self = Self { entrance: Entrance::Here, home: None };
}

/// Where the quotes of a symbol arrive, as its owner sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Arrivals {
    /// `None` if there was no quote since this node owns the symbol.
    last: Option<LastQuote>,
    /// Set if this node has attracted the symbol.
    stay: Option<Stay>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Stay {
    /// The time of the move, or of the last quote with another home than the one before.
    since: Instant,
    /// The time of the last quote that was a reason to stay.
    confirmed: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LastQuote {
    origin: Origin,
    at: Instant,
    /// The number of requests in a row with this entrance.
    streak: u8,
    /// Whether the quote before it had the same home, and came a short time earlier.
    is_frequent: bool,
    has_switched: bool,
}

impl LastQuote {
    /// A symbol with longer pauses does not move, because it might go back before its next quote.
    fn is_recent(&self, now: Instant, stay_time: Duration) -> bool {
        now.saturating_duration_since(self.at) < stay_time / 4
    }
}

/// A hint of one quote at the best place for its symbol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hint {
    /// Nothing, because there was no quote before it, or that was in the same request.
    None,
    /// The quote before it came the same way, but that is no reason to move.
    Unchanged,
    /// The quote before it came the same way, a short time ago.
    Repeated,
    /// The quote before it came another way.
    Switched,
}

impl Arrivals {
    pub(crate) fn attracted(now: Instant) -> Self {
        Self { last: None, stay: Some(Stay { since: now, confirmed: now }) }
    }

    /// Notes a quote. All quotes of a request have the same time.
    pub(crate) fn note(&mut self, origin: Origin, now: Instant, stay_time: Duration) -> Hint {
        let is_here = origin.entrance == Entrance::Here;
        if let Some(stay) = self.stay.as_mut().filter(|_| is_here) {
            stay.confirmed = now;
        }
        let is_recent = self.last.is_some_and(|last| last.is_recent(now, stay_time));
        let last =
            self.last.get_or_insert(LastQuote { origin, at: now, streak: 1, is_frequent: false, has_switched: false });
        if last.at == now && last.origin == origin {
            last.is_frequent |= is_recent;
            return Hint::None;
        }
        let before = last.origin;
        let has_switched = before.entrance != origin.entrance;
        let streak = if has_switched { 1 } else { last.streak.saturating_add(1) };
        *last =
            LastQuote { origin, at: now, streak, is_frequent: is_recent && before.home == origin.home, has_switched };
        if let Some(stay) = &mut self.stay {
            // The preferred owner is no better place for a symbol whose quotes alternate between peers.
            let is_spread = has_switched && before.entrance != Entrance::Here;
            if is_spread && !mutated(HomeMutation::SpreadSymbolsExpire) {
                stay.confirmed = now;
            }
            // The homes of two publishers must not take the symbol in turn.
            if before.home.zip(origin.home).is_some_and(|(one, other)| one != other)
                && !mutated(HomeMutation::HomesTakeTurns)
            {
                stay.since = now;
            }
        }
        match has_switched {
            true => Hint::Switched,
            false if is_recent && !is_here && self.stay.is_none() => Hint::Repeated,
            false => Hint::Unchanged,
        }
    }

    /// Whether the symbol should move to the peer with this fingerprint, whose requests show this pattern.
    pub(crate) fn belongs_to(&self, peer: u64, pattern: Pattern, now: Instant, stay_time: Duration) -> bool {
        let Some(last) = self.last else { return false };
        let fits = match pattern {
            Pattern::Steady => {
                last.origin.entrance == Entrance::Peer(peer) && !last.has_switched && self.stay.is_none()
            }
            Pattern::Spread => {
                // The home changes when nodes join or leave.
                let has_stayed = |stay: Stay| {
                    now.saturating_duration_since(stay.since) >= stay_time
                        && !mutated(HomeMutation::FormerHomeKeepsSymbols)
                };
                self.stay.is_none_or(has_stayed)
                    && (last.origin.home == NonZeroU64::new(peer) || mutated(HomeMutation::GatheredByAnyNode))
                    && (last.streak < STREAK_OF_PINNED || mutated(HomeMutation::PinnedSymbolsGathered))
            }
        };
        fits && last.is_frequent && last.is_recent(now, stay_time)
    }

    /// Ends the attraction if there was no reason to stay for `stay_time`. Returns whether it has ended.
    pub(crate) fn expire(&mut self, now: Instant, stay_time: Duration) -> bool {
        let is_over = self.stay.is_some_and(|stay| now.saturating_duration_since(stay.confirmed) >= stay_time)
            && !mutated(AttractionMutation::AttractedForGood);
        if is_over {
            *self = Self::default();
        }
        is_over
    }

    pub(crate) fn is_attracted(&self) -> bool {
        self.stay.is_some() && !mutated(AttractionMutation::AttractedHandedBack)
    }
}

/// How the publishers behind the requests of a peer choose their nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pattern {
    /// They keep this peer.
    Steady,
    /// A load balancer spreads their requests.
    Spread,
}

/// Finds the [`Pattern`] in the requests that a peer forwards.
#[derive(Debug, Default)]
pub(crate) struct Steadiness {
    steady: Evidence,
    spread: Evidence,
}

#[derive(Debug, Default)]
struct Evidence {
    since: Option<Instant>,
    requests: u32,
}

impl Evidence {
    /// Returns whether there are enough requests, over enough time.
    fn add(&mut self, counts: bool, now: Instant, time_min: Duration) -> bool {
        self.requests = self.requests.saturating_add(counts.into());
        now.saturating_duration_since(*self.since.get_or_insert(now)) >= time_min && self.requests >= EVIDENCE_MIN
    }
}

impl Steadiness {
    /// Notes a request, and returns the pattern that it confirms. A few symbols with a second publisher do not count.
    pub(crate) fn note(&mut self, notes: &ArrivalNotes, now: Instant, time_min: Duration) -> Option<Pattern> {
        if 9 * notes.switched > notes.repeated.len() + notes.unchanged
            && !mutated(AttractionMutation::AttractedByAnyQuote)
        {
            self.steady = Evidence { since: Some(now), requests: 0 };
            return self.spread.add(true, now, time_min).then_some(Pattern::Spread);
        }
        self.steady.add(!notes.repeated.is_empty(), now, time_min).then(|| {
            self.spread = Evidence::default();
            Pattern::Steady
        })
    }
}

/// The [`Hint`]s of the quotes of a batch.
#[derive(Debug, Default)]
pub(crate) struct ArrivalNotes {
    /// The positions of quotes.
    pub(crate) repeated: Vec<u32>,
    pub(crate) unchanged: usize,
    pub(crate) switched: usize,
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

    /// A request of a publisher whose home is peer 7.
    fn through(entrance: Entrance) -> Origin {
        Origin { entrance, home: NonZeroU64::new(7) }
    }

    #[test]
    fn home_gathers_only_symbols_with_frequent_quotes_of_one_publisher() {
        let at = seconds_from(Instant::now());
        let own = through(Entrance::Here);
        let is_gathered = |quotes: &[(Origin, u64)], second| {
            let mut arrivals = Arrivals::default();
            for &(origin, second) in quotes {
                arrivals.note(origin, at(second), STAY);
            }
            arrivals.belongs_to(7, Pattern::Spread, at(second), STAY)
        };
        assert!(is_gathered(&[(own, 0), (own, 14)], 20));
        assert!(is_gathered(&[(own, 0); 9], 1), "one request says nothing about the next node");
        assert!(!is_gathered(&[(own, 0)], 1));
        assert!(!is_gathered(&[(own, 0), (own, 15)], 15));
        assert!(!is_gathered(&[(own, 0), (own, 1)], 16));
        assert!(!is_gathered(&[(Origin::HERE, 0), (own, 1)], 1));
    }

    #[test]
    fn few_requests_show_no_pattern() {
        let at = seconds_from(Instant::now());
        let mut steadiness = Steadiness::default();
        let repeated = ArrivalNotes { repeated: vec![0], ..ArrivalNotes::default() };
        let switched = ArrivalNotes { switched: 1, ..ArrivalNotes::default() };
        for (notes, start, pattern) in
            [(&switched, 0_u64, Pattern::Spread), (&repeated, 8, Pattern::Steady), (&switched, 16, Pattern::Spread)]
        {
            let mut note = |second: u64| steadiness.note(notes, at(start + second), Duration::from_secs(1));
            assert_eq!((0..7).find_map(&mut note), None);
            assert_eq!(note(7), Some(pattern));
        }
    }

    #[test]
    fn only_frequent_quotes_from_one_peer_ask_for_a_move() {
        let mut arrivals = Arrivals::default();
        let at = seconds_from(Instant::now());
        let a = Entrance::Peer(1);
        let b = Entrance::Peer(2);
        let here = Entrance::Here;
        let quotes = [(a, 0), (a, 1), (a, 16), (b, 17), (here, 18), (here, 19)];
        let hints = quotes.map(|(entrance, second)| arrivals.note(through(entrance), at(second), STAY));
        assert_eq!(
            hints,
            [Hint::None, Hint::Repeated, Hint::Unchanged, Hint::Switched, Hint::Switched, Hint::Unchanged]
        );
    }

    #[test]
    fn attracted_symbol_stays_while_some_quotes_arrive_here() {
        let at = seconds_from(Instant::now());
        let mut arrivals = Arrivals::attracted(at(0));
        let quotes = [(Entrance::Here, 50), (Entrance::Peer(1), 100), (Entrance::Peer(1), 101)];
        let hints = quotes.map(|(entrance, second)| arrivals.note(through(entrance), at(second), STAY));
        assert_eq!(hints, [Hint::None, Hint::Switched, Hint::Unchanged]);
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
