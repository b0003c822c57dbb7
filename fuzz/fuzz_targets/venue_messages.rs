//! The reader of profiles: its records are valid and have a requested symbol, and a message without a record changes no later quote or trade.
//! Each delta continues the book that an owner has. Each line is a message for the built-in profiles and two examples, and also a response
//! with a snapshot. The whole text is also tried as a profile.
#![no_main]

use std::sync::{Arc, LazyLock};

use libfuzzer_sys::fuzz_target;
use tickwire_feeds::{BUILT_IN, Event, FeedBooks, Profile, Reader};
use tickwire_fuzz::{books::CheckedBook, quotes::check_quote};
use tickwire_quotes::{Quote, Symbol};

const NOW_US: i64 = 1_700_000_000_000_000;

const EXAMPLES: [&str; 2] =
    [include_str!("../../examples/venues/kucoin.toml"), include_str!("../../examples/venues/phemex.toml")];
/// Only compared with the profile's address. Nothing is fetched.
const SNAPSHOT_URL: &str = "https://api.kucoin.com/api/v1/market/orderbook/level2_100?symbol=A";

static PROFILES: LazyLock<Vec<Arc<Profile>>> = LazyLock::new(|| {
    let texts = BUILT_IN.map(|(_, text)| text).into_iter().chain(EXAMPLES);
    texts.map(|text| Arc::new(Profile::parse(&text.replace(r#""unknown""#, r#""0.0025""#)).unwrap())).collect()
});

struct Connection {
    reader: Reader,
    book: Option<CheckedBook>,
}

impl Connection {
    fn new(profile: &Arc<Profile>) -> Self {
        let symbols = [("A".to_owned(), Symbol::new("OURS").unwrap())];
        Self {
            reader: Reader::new(Arc::clone(profile), symbols, FeedBooks::new("fuzz", profile.numbering())),
            book: None,
        }
    }

    /// Returns the quotes and trades of a message, and whether it has concerned the book, from which quotes can follow.
    fn read(&mut self, message: &[u8]) -> (Vec<String>, bool) {
        let mut prices = Vec::new();
        let mut has_book = false;
        let mut check = |event: Event<'_>| match event {
            Event::Book { .. } | Event::NoSnapshot(_) => has_book = true,
            Event::Record { mut quote, .. } => {
                check_quote(&quote, false);
                assert_eq!(quote.symbol().as_str(), "OURS");
                assert!(quote.mark().is_none());
                // A rejected trade rightly leaves this mark on the next one.
                quote.mark_gap();
                match quote.book() {
                    Some(record) => assert!(CheckedBook::apply(&mut self.book, record), "{record:?} follows a gap"),
                    None => prices.push(format!("{quote:?}")),
                }
            }
            Event::Stale { records, .. } => {
                has_book = true;
                for record in records.iter().filter_map(Quote::book) {
                    CheckedBook::apply(&mut self.book, record);
                }
                assert!(self.book.is_none(), "the owner must learn that the book is stale");
            }
            _ => {}
        };
        self.reader.read(message, NOW_US, &mut check);
        self.reader.read_response(SNAPSHOT_URL, message, &mut check);
        (prices, has_book)
    }
}

fuzz_target!(|data: &[u8]| {
    let _ = Profile::parse(&String::from_utf8_lossy(data));
    for profile in PROFILES.iter() {
        let mut of_all = Connection::new(profile);
        let mut of_valid = Connection::new(profile);
        for message in data.split(|byte| *byte == b'\n') {
            let (prices, has_book) = of_all.read(message);
            assert!((prices.is_empty() && !has_book) || prices == of_valid.read(message).0);
        }
    }
});
