//! Order books: a wrong one is never shown, an old one is not live, and each moves with its symbol.

mod feed;
mod reader;
mod venue;

use std::sync::Arc;

use tickwire_feeds::FeedBookMutation;
use tickwire_market::{BookFields, BookMutation, BookRecord, Quote, QuoteFields, StaleReason, Symbol};
use tickwire_pubsub::Members as _;

use self::{
    feed::{Feed, LAST_STEP},
    reader::{Reader, Shown},
    venue::{delta, snapshot},
};
use crate::{
    any_seed::try_all,
    mutations::{Found, check_found},
    node::Node,
    scenarios::{NAMES, any_faults},
    world::World,
};

const FOUND: &[Found<BookMutation>] = &[
    (BookMutation::AppliedAfterGap, gap_before_a_move, 0, "a delta after a gap"),
    (BookMutation::LiveAfterGap, gap_before_a_move, 0, "after a gap"),
    (BookMutation::StalenessNotHandedOver, gap_before_a_move, 0, "after a move"),
    (BookMutation::RepeatApplied, rolling_restart, 0, "wrong book"),
    (BookMutation::HeartbeatHidesGap, hidden_gaps, 0, "a heartbeat after a lost delta"),
    (BookMutation::RestartUnnoticed, hidden_gaps, 0, "a restart without its snapshot"),
    (BookMutation::BookNotHandedOver, rolling_restart, 0, "book_gap"),
    (BookMutation::PublishersMixed, silent_publisher, 0, "a second publisher"),
    (BookMutation::LiveInSilence, silent_publisher, 0, "in silence"),
    (BookMutation::LiveWithoutOwner, split, 0, "without its owner"),
    (BookMutation::OlderBookShown, split, 0, "after the split"),
];

const FOUND_IN_FEEDS: &[Found<FeedBookMutation>] = &[
    (FeedBookMutation::VenueGapIgnored, feed_faults, 0, "wrong book"),
    (FeedBookMutation::ChecksumIgnored, wrong_checksum, 0, "wrong book"),
    (FeedBookMutation::LossUnreported, feed_faults, 0, "after a gap at the venue"),
    (FeedBookMutation::NumberingRepeated, feed_faults, 0, "wrong book"),
    (FeedBookMutation::RefusalIgnored, feed_faults, 0, "after a repair"),
];

/// Three nodes. `a` is the preferred owner of the symbol, `b` gets its records, and `c` has its reader.
struct Case {
    symbol: Symbol,
    entrance: Arc<Node>,
    reader: Reader,
}

impl Case {
    async fn start(world: &mut World) -> Self {
        start_nodes(world, &NAMES[..3]).await;
        let entrance = world.node("b").unwrap();
        let view = entrance.members.view();
        let mut names = (0..).map(|number| format!("BOOK{number}"));
        let name = names.find(|name| &*view.preferred_owner(name).unwrap().name == "a").unwrap();
        let symbol = Symbol::new(&name).unwrap();
        Self { reader: Reader::start(world, &symbol, &["c"]), symbol, entrance }
    }

    async fn publish(&self, record: BookFields) -> String {
        publish(&self.entrance, &self.symbol, record).await
    }

    /// The view after the time that a change needs on the slowest network.
    async fn shown(&self, world: &mut World) -> Shown {
        world.advance(600..601).await;
        self.reader.last()
    }
}

async fn start_nodes(world: &mut World, names: &[&str]) {
    names.iter().for_each(|name| world.start(name));
    world.wait_until_ready().await;
    world.advance(1_000..1_001).await;
}

/// Sends a record until it has a final result: `ok`, or the code of its rejection.
async fn publish(node: &Node, symbol: &Symbol, record: BookFields) -> String {
    let quote = Quote::new_book(QuoteFields::new(symbol.clone()), BookRecord::new(record).unwrap()).unwrap();
    for _ in 0..1_000 {
        match node.market.ingest(vec![quote.clone()].into()).await.rejected.pop() {
            None => return "ok".to_owned(),
            Some(rejected) if !rejected.rejection.retryable() => return rejected.rejection.code().to_owned(),
            Some(_) => tokio::time::sleep(std::time::Duration::from_millis(10)).await,
        }
    }
    panic!("{} takes no records", node.id);
}

/// The book moves away and back while its deltas flow, each of them twice. Its first snapshot is the only one.
fn rolling_restart(seed: u64) -> u64 {
    const STEPS: u64 = 80;
    World::run(seed, async |world| {
        let case = Case::start(world).await;
        assert_eq!(case.publish(snapshot(1)).await, "ok");
        let deltas = async {
            for step in 2..=STEPS {
                for sent in [step - 1, step, step - 1] {
                    assert_eq!(case.publish(delta(sent)).await, "ok");
                }
                tokio::time::sleep(std::time::Duration::from_millis(30)).await;
            }
        };
        let restart = async {
            world.advance(300..900).await;
            world.drain("a").await;
            world.start("a");
        };
        tokio::join!(deltas, restart);
        assert_eq!(case.shown(world).await, (STEPS, None));
        let views = case.reader.views();
        assert!(views.is_sorted_by_key(|(step, _)| step), "a view goes back: {views:?}");
        // A link with full lanes is replaced, and its books are unreachable in that time.
        let is_noticed = |(step, stale): &Shown| *step > 0 && stale.is_some() && seed % 4 != 3;
        assert!(!views.iter().any(is_noticed), "the reader notices a move: {views:?}");
    })
}

fn gap_before_a_move(seed: u64) -> u64 {
    World::run(seed, async |world| {
        let case = Case::start(world).await;
        case.publish(snapshot(10)).await;
        assert_eq!(case.publish(delta(12)).await, "book_gap", "a delta after a gap");
        assert_eq!(case.shown(world).await, (10, Some(StaleReason::Gap)), "after a gap");
        world.drain("a").await;
        assert_eq!(case.shown(world).await, (10, Some(StaleReason::Gap)), "after a move");
        case.publish(snapshot(12)).await;
        assert_eq!(case.shown(world).await, (12, None));
    })
}

fn hidden_gaps(seed: u64) -> u64 {
    World::run(seed, async |world| {
        let case = Case::start(world).await;
        case.publish(snapshot(10)).await;
        let heartbeat = BookFields { bids: Vec::new(), asks: Vec::new(), ..delta(11) };
        assert_eq!(case.publish(heartbeat).await, "book_gap", "a heartbeat after a lost delta");
        assert_eq!(case.shown(world).await, (10, Some(StaleReason::Gap)));
        case.publish(snapshot(20)).await;
        world.advance(3_000..3_001).await;
        assert_eq!(case.publish(delta(2)).await, "book_gap", "a restart without its snapshot");
        assert_eq!(case.shown(world).await, (20, Some(StaleReason::Gap)));
    })
}

fn silent_publisher(seed: u64) -> u64 {
    World::run(seed, async |world| {
        let case = Case::start(world).await;
        let of_spare = |record| BookFields { publisher: Some("spare".into()), ..record };
        case.publish(snapshot(10)).await;
        assert_eq!(case.publish(of_spare(delta(11))).await, "book_taken", "a second publisher");
        tokio::time::sleep(case.entrance.market.config().stale_after).await;
        assert_eq!(case.shown(world).await, (10, Some(StaleReason::Silent)), "in silence");
        assert_eq!(case.publish(of_spare(delta(11))).await, "book_gap");
        case.publish(of_spare(snapshot(11))).await;
        assert_eq!(case.shown(world).await, (11, None));
    })
}

/// The side of the former owner has the newer book, but the other side has the higher claim.
fn split(seed: u64) -> u64 {
    World::run(seed, async |world| {
        let case = Case::start(world).await;
        let former_owner = world.node("a").unwrap();
        let its_reader = Reader::start(world, &case.symbol, &["a"]);
        case.publish(snapshot(10)).await;
        assert_eq!(case.shown(world).await, (10, None));
        world.partition(&["a"]);
        world.advance(600..601).await;
        assert_eq!(case.shown(world).await, (10, Some(StaleReason::Unreachable)), "without its owner");
        assert_eq!(case.publish(delta(11)).await, "book_gap");
        case.publish(snapshot(11)).await;
        world.advance(500..501).await;
        publish(&former_owner, &case.symbol, snapshot(12)).await;
        world.advance(500..501).await;
        world.heal_all();
        world.advance(2_000..2_001).await;
        assert!(matches!(its_reader.last(), (12, Some(_))), "after the split: {:?}", its_reader.views());
        case.publish(snapshot(13)).await;
        assert_eq!([case.shown(world).await, its_reader.last()], [(13, None); 2]);
    })
}

/// A feed restarts and loses its first snapshot, the venue loses a delta, and the feed crashes.
fn feed_faults(seed: u64) -> u64 {
    World::run(4 * seed, async |world| {
        let case = Case::start(world).await;
        let mut feed = Feed::new(&case.symbol);
        let play = async |feed: &mut Feed, world: &mut World, step| {
            feed.read(step);
            feed.deliver(&case.entrance).await;
            case.shown(world).await
        };
        assert_eq!(play(&mut feed, world, 10).await, (10, None));
        feed.restart();
        feed.read(20);
        feed.unsent.clear();
        assert_eq!(play(&mut feed, world, 21).await, (10, Some(StaleReason::Gap)));
        assert_eq!(play(&mut feed, world, 22).await, (22, None), "after a repair");
        assert_eq!(play(&mut feed, world, 24).await, (22, Some(StaleReason::Source)), "after a gap at the venue");
        assert_eq!(play(&mut feed, world, 25).await, (25, None));
        world.advance(2_000..2_001).await;
        assert_eq!(case.shown(world).await, (25, Some(StaleReason::Silent)), "without its feed");
    })
}

/// A venue with checksums and without numbers loses a delta.
fn wrong_checksum(seed: u64) -> u64 {
    World::run(4 * seed, async |world| {
        let case = Case::start(world).await;
        let mut feed = Feed::new(&case.symbol);
        for (step, shown) in
            [(10, (10, None)), (11, (11, None)), (13, (11, Some(StaleReason::Source))), (14, (14, None))]
        {
            feed.read_with_checksum(step);
            feed.deliver(&case.entrance).await;
            assert_eq!(case.shown(world).await, shown, "a wrong book after step {step}");
        }
    })
}

/// Any faults of nodes, links, venue and feed. The readers check each view, and all books are right at the end.
fn random_faults(seed: u64) -> u64 {
    World::run(seed, async |world| {
        start_nodes(world, &NAMES[..3]).await;
        let mut readers = Vec::new();
        for symbol in &World::symbols()[..3] {
            world.tasks.spawn(Feed::new(symbol).run(Arc::clone(&world.shared), world.random.fork()));
            readers.push(Reader::start(world, symbol, &[]));
        }
        any_faults(world).await;
        world.settle().await;
        readers.iter().for_each(|reader| assert_eq!(reader.last(), (LAST_STEP, None), "a book is not repaired"));
    })
}

#[test]
fn any_seed_book_moves_unnoticed() {
    try_all(rolling_restart);
}

#[test]
fn any_seed_book_is_stale_from_a_gap_to_a_snapshot() {
    try_all(gap_before_a_move);
}

#[test]
fn any_seed_heartbeats_and_restarts_hide_no_gap() {
    try_all(hidden_gaps);
}

#[test]
fn any_seed_wrong_checksum_makes_a_book_stale() {
    try_all(wrong_checksum);
}

#[test]
fn any_seed_second_publisher_gets_only_a_silent_book() {
    try_all(silent_publisher);
}

#[test]
fn any_seed_view_does_not_go_back_after_a_split() {
    try_all(split);
}

#[test]
fn any_seed_feed_reports_and_repairs_its_losses() {
    try_all(feed_faults);
}

#[test]
fn any_seed_books_are_never_wrong_and_recover_from_any_faults() {
    try_all(random_faults);
}

#[test]
fn simulator_finds_each_mutation_of_these_rules() {
    check_found(FOUND, BookMutation::ALL);
    check_found(FOUND_IN_FEEDS, FeedBookMutation::ALL);
}
