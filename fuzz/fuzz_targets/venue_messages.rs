//! The reader of profiles: its records are valid and have a requested symbol, and a message without a record changes no later quote or trade.
//! Each delta continues the book that an owner has. Each line is a message for all built-in profiles. The whole text is also tried as a profile.
#![no_main]

use std::sync::{Arc, LazyLock};

use libfuzzer_sys::fuzz_target;
use tickwire_feeds::unstable::{BUILT_IN, Event, FeedBooks, Numbering, Profile, Reader};
use tickwire_fuzz::{books::CheckedBook, quotes::check_quote};
use tickwire_quotes::{Symbol, unstable::book_of};

const NOW_US: i64 = 1_700_000_000_000_000;

static PROFILES: LazyLock<[Arc<Profile>; BUILT_IN.len()]> =
    LazyLock::new(|| BUILT_IN.map(|(_, text)| Arc::new(Profile::parse(text).unwrap())));

struct Connection {
    reader: Reader,
    book: Option<CheckedBook>,
}

impl Connection {
    fn new(profile: &Arc<Profile>) -> Self {
        let symbols = [("A".to_owned(), Symbol::new("OURS").unwrap())];
        Self { reader: Reader::new(Arc::clone(profile), symbols, FeedBooks::new("fuzz", Numbering::Own)), book: None }
    }

    /// Returns the quotes and trades of a message.
    fn read(&mut self, message: &[u8]) -> Vec<String> {
        let mut prices = Vec::new();
        self.reader.read(message, NOW_US, &mut |event| match event {
            Event::Record { quote, .. } => {
                check_quote(&quote, false);
                assert_eq!(quote.symbol().as_str(), "OURS");
                assert!(quote.mark().is_none());
                match book_of(&quote) {
                    Some(record) => assert!(CheckedBook::apply(&mut self.book, record), "{record:?} follows a gap"),
                    None => prices.push(format!("{quote:?}")),
                }
            }
            Event::Stale { records, .. } => {
                for record in records.iter().filter_map(book_of) {
                    CheckedBook::apply(&mut self.book, record);
                }
                assert!(self.book.is_none(), "the owner must learn that the book is stale");
            }
            _ => {}
        });
        prices
    }
}

fuzz_target!(|data: &[u8]| {
    let _ = Profile::parse(&String::from_utf8_lossy(data));
    for profile in PROFILES.iter() {
        let mut of_all = Connection::new(profile);
        let mut of_valid = Connection::new(profile);
        for message in data.split(|byte| *byte == b'\n') {
            let prices = of_all.read(message);
            assert!(prices.is_empty() || prices == of_valid.read(message));
        }
    }
});
