//! The reader of profiles: its records are valid and have a requested symbol, and a message without a record changes no later one.
//! Each line is a message for all built-in profiles. The whole text is also tried as a profile.
#![no_main]

use std::sync::{Arc, LazyLock};

use libfuzzer_sys::fuzz_target;
use tickwire_feeds::unstable::{BUILT_IN, Event, Profile, Reader};
use tickwire_fuzz::quotes::check_quote;
use tickwire_quotes::Symbol;

static PROFILES: LazyLock<[Arc<Profile>; BUILT_IN.len()]> =
    LazyLock::new(|| BUILT_IN.map(|(_, text)| Arc::new(Profile::parse(text).unwrap())));

fn records(reader: &mut Reader, message: &[u8]) -> Vec<String> {
    let mut records = Vec::new();
    reader.read(message, &mut |event| {
        if let Event::Record { quote, .. } = event {
            check_quote(&quote, false);
            assert_eq!(quote.symbol().as_str(), "OURS");
            assert!(quote.mark().is_none());
            records.push(format!("{quote:?}"));
        }
    });
    records
}

fuzz_target!(|data: &[u8]| {
    let _ = Profile::parse(&String::from_utf8_lossy(data));
    for profile in PROFILES.iter() {
        let reader = || Reader::new(Arc::clone(profile), [("A".to_owned(), Symbol::new("OURS").unwrap())]);
        let mut of_all = reader();
        let mut of_valid = reader();
        for message in data.split(|byte| *byte == b'\n') {
            let read = records(&mut of_all, message);
            assert!(read.is_empty() || read == records(&mut of_valid, message));
        }
    }
});
