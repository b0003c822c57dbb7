//! The records that a feed sends for one book.

use tickwire_quotes::{BookKind, BookKind::*, BooksConfig, Level};

use super::*;

const START: i64 = 1_700_000_000_000_000;

struct Feed {
    books: FeedBooks,
    now: i64,
    out: Vec<Quote>,
}

fn symbol() -> Symbol {
    "A".parse().unwrap()
}

/// A record with one bid, whose price is its number.
fn record(kind: BookKind, seq: u64) -> BookFields {
    let price = seq.to_string().parse().unwrap();
    BookFields { kind, seq: Some(seq), bids: vec![Level { price, size: price }], ..BookFields::default() }
}

impl Feed {
    fn new(numbering: Numbering) -> Self {
        Self { books: FeedBooks::new("feed", numbering), now: START, out: Vec::new() }
    }

    /// A feed that has published the snapshot 10.
    fn live() -> Self {
        let mut feed = Self::new(Numbering::Venue);
        feed.read(Snapshot, 10).unwrap();
        assert_eq!(feed.sent(), ["snapshot 10"]);
        feed
    }

    fn read(&mut self, kind: BookKind, seq: u64) -> Result<(), BookFault> {
        self.books.apply(QuoteFields::new(symbol()), record(kind, seq), self.now, &mut self.out)
    }

    fn refuse(&mut self, code: &str) {
        self.books.refused(&symbol(), Refusal::of_code(code), self.now);
    }

    fn poll_after(&mut self, millis: i64) -> Vec<String> {
        self.now += millis * 1_000;
        self.books.poll(self.now, true, &mut self.out);
        self.sent()
    }

    fn sent(&mut self) -> Vec<String> {
        let describe = |quote: Quote| match quote.book().unwrap().fields() {
            BookFields { kind: Stale, .. } => "stale".to_owned(),
            BookFields { bids, .. } if bids.is_empty() => "heartbeat".to_owned(),
            BookFields { kind, seq, .. } => format!("{} {}", kind.as_str(), seq.unwrap()),
        };
        self.out.drain(..).map(describe).collect()
    }
}

#[test]
fn own_numbers_begin_with_the_time() {
    let mut feed = Feed::new(Numbering::Own);
    feed.read(Snapshot, 10).unwrap();
    feed.read(Delta, 11).unwrap();
    feed.read(Delta, 11).unwrap();
    assert_eq!(feed.sent(), [format!("snapshot {START}"), format!("delta {}", START + 1)]);
}

#[test]
fn gap_makes_the_book_stale_until_a_snapshot() {
    let mut feed = Feed::live();
    assert!(matches!(feed.read(Delta, 12), Err(BookFault::Gap)));
    assert_eq!(feed.sent(), ["stale"]);
    assert!(matches!(feed.read(Delta, 11), Err(BookFault::NoSnapshot)));
    assert!(feed.poll_after(2_000).is_empty());
    feed.read(Snapshot, 13).unwrap();
    assert_eq!(feed.sent(), ["snapshot 13"]);
}

#[test]
fn delta_with_a_wrong_checksum_is_not_published() {
    let mut feed = Feed::live();
    let result =
        feed.books.apply_checked(QuoteFields::new(symbol()), record(Delta, 11), |_| false, START, &mut feed.out);
    assert!(matches!(result, Err(BookFault::Checksum)));
    assert_eq!(feed.sent(), ["stale"]);
}

#[test]
fn restarted_numbers_are_not_duplicates_for_ever() {
    let mut feed = Feed::live();
    feed.read(Delta, 1).unwrap();
    feed.poll_after(11_000);
    assert!(matches!(feed.read(Delta, 2), Err(BookFault::Gap)));
}

#[test]
fn heartbeats_need_a_living_venue() {
    let mut feed = Feed::live();
    assert!(feed.poll_after(900).is_empty());
    assert_eq!(feed.poll_after(100), ["heartbeat"]);
    assert_eq!(feed.poll_after(-60_000), ["heartbeat"]);
    feed.books.poll(feed.now, false, &mut feed.out);
    assert_eq!(feed.sent(), ["stale"]);
    assert_eq!(feed.poll_after(100), ["snapshot 10"]);
}

#[test]
fn changed_book_is_sent_whole_after_a_minute() {
    let mut feed = Feed::live();
    feed.read(Delta, 11).unwrap();
    assert_eq!(feed.poll_after(60_000), ["delta 11", "heartbeat", "snapshot 11"]);
    assert_eq!(feed.poll_after(60_000), ["heartbeat"]);
}

#[test]
fn new_run_repeats_stale_until_it_arrives() {
    let mut feed = Feed::new(Numbering::Own);
    feed.books.announce(symbol());
    assert_eq!(feed.poll_after(0), ["stale"]);
    feed.refuse("busy");
    assert_eq!(feed.poll_after(100), ["stale"]);
    assert!(feed.poll_after(2_000).is_empty());
}

#[test]
fn failing_repairs_slow_down() {
    for (code, expected) in [("book_gap", 23), ("books_full", 2), ("unknown_symbol", 8)] {
        let mut feed = Feed::live();
        feed.refuse(code);
        feed.read(Delta, 11).unwrap();
        let mut sent = Vec::new();
        for _ in 0..200 {
            sent.extend(feed.poll_after(100).into_iter().inspect(|_| feed.refuse(code)));
        }
        sent.retain(|record| record != "stale");
        assert_eq!(sent, vec!["snapshot 11"; expected], "{code}");
    }
}

#[test]
fn snapshot_that_is_out_of_order_follows_stale() {
    let mut feed = Feed::live();
    feed.refuse("out_of_order");
    feed.refuse("book_gap");
    assert_eq!(feed.poll_after(100), ["stale", "snapshot 10"]);
}

#[test]
fn excluded_feed_sends_only_heartbeats_until_the_book_is_free() {
    let mut feed = Feed::live();
    feed.refuse("book_taken");
    feed.read(Snapshot, 11).unwrap();
    feed.read(Delta, 12).unwrap();
    assert_eq!(feed.poll_after(1_000), ["heartbeat"]);
    feed.refuse("book_gap");
    assert_eq!(feed.poll_after(100), ["snapshot 12"]);
}

#[test]
fn copy_beyond_the_memory_is_dropped() {
    let budget = Arc::<BookBudget>::default();
    let mut feed = Feed::new(Numbering::Venue);
    feed.books = feed.books.with_budget(Arc::clone(&budget));
    feed.read(Snapshot, 10).unwrap();
    feed.out.clear();
    budget.configure(BooksConfig { bytes_max: budget.bytes(), ..BooksConfig::default() });
    assert!(matches!(feed.read(Delta, 11), Err(BookFault::Full)));
    assert_eq!(feed.sent(), ["stale"]);
    feed.read(Snapshot, 12).unwrap();
}
