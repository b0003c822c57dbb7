//! Blocks of the tick log: any bytes give all their ticks or none, within bounded memory, and decoded ticks survive another round trip. The first
//! byte is the number of ticks. The rest is tried as the payload, and as the columns inside it.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tickwire_fuzz::peak_of;
use tickwire_sinks::log::block::{Block, BlockEncoder, decode};

/// The largest columns, and room for the ticks.
const MEMORY_MAX: usize = 9 << 20;

fuzz_target!(|data: &[u8]| {
    let Some((&records, bytes)) = data.split_first() else { return };
    for payload in [bytes.to_vec(), zstd::bulk::compress(bytes, 1).unwrap()] {
        let block = Block { records: records.into(), payload };
        let (ticks, peak) = peak_of(|| decode(&block));
        assert!(peak <= MEMORY_MAX, "{peak} bytes");
        let Some(ticks) = ticks else { continue };
        assert_eq!(ticks.len(), usize::from(records));
        let again = decode(&BlockEncoder::default().encode(&ticks));
        // `Debug` also shows the zeros at the end of a number, which `==` ignores.
        assert_eq!(format!("{again:?}"), format!("{:?}", Some(ticks)));
    }
});
