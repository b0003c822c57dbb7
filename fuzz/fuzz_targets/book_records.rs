//! Book records as JSON, NDJSON and protobuf: they are valid, need bounded memory, and give the book and the views of a simple model.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tickwire_fuzz::{
    books::{CheckedBook, check_record},
    peak_of,
    quotes::{QUOTES_MAX, check_batch},
};
use tickwire_quotes::{
    Quote,
    decode::{decode_json, decode_ndjson, decode_publish},
};

fuzz_target!(|data: &[u8]| {
    for decode in [decode_json, decode_ndjson, decode_publish] {
        let (decoded, held) = peak_of(|| decode(data, QUOTES_MAX));
        assert!(held <= 32 * 1024 + 24 * data.len(), "{held} bytes were held for {}", data.len());
        let Ok(batch) = decoded else { continue };
        check_batch(&batch, data, false);
        // All symbols share one book, so that more records meet.
        let mut book = None;
        for record in batch.quotes().filter_map(Quote::book) {
            check_record(record);
            CheckedBook::apply(&mut book, record);
        }
        book.iter().for_each(CheckedBook::check_views);
    }
});
