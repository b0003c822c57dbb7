//! The field mapper of feeds from brokers: its result is JSON, needs bounded memory, and does not change when it is mapped again with the usual names.
//! The first line has the paths of `symbol`, `bid` and `ts`, with spaces between them. The rest is the record.
#![no_main]

use libfuzzer_sys::fuzz_target;
use serde::de::IgnoredAny;
use tickwire_fuzz::peak_of;
use tickwire_sources::Fields;

fuzz_target!(|text: &str| {
    let Some((paths, record)) = text.split_once('\n') else { return };
    let names = ["symbol", "bid", "ts"].map(str::to_owned);
    let Ok(fields) = Fields::new(names.into_iter().zip(paths.split(' ').map(str::to_owned))) else { return };
    // The key of a record is also outside input.
    let key = record.lines().last();
    let (renamed, peak) = peak_of(|| fields.rename(record, key));
    // Each object of an array can get the key.
    assert!(peak <= 32 * 1024 + 8 * text.len() * text.len(), "{peak} bytes for {}", text.len());
    let Ok(renamed) = renamed else { return };
    assert!(serde_json::from_str::<IgnoredAny>(&renamed).is_ok(), "{renamed}");
    assert_eq!(Fields::default().rename(&renamed, None).unwrap(), renamed);
});
