//! Lines of recorded files, and messages of a venue.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tickwire_feeds::testing::recorded_quotes;
use tickwire_fuzz::quotes;

fuzz_target!(|data: &[u8]| {
    for quote in recorded_quotes(data) {
        // Quotation marks may split digits within a cell: `"1""0"`.
        let unquoted: Vec<u8> = data.iter().copied().filter(|byte| *byte != b'"').collect();
        quotes::check_digits(&quote, &unquoted);
        quotes::check_quote(&quote, false);
    }
});
