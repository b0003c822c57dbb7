//! Blocks of the embedded store: any bytes give all their entries or none, within bounded memory, and any entries
//! survive a round trip. The input is tried as a block, as the columns inside one, and as values.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tickwire_fuzz::peak_of;
use tickwire_store::testing::{pack_blocks, unpack_block};

/// zstd can expand the longest input to 10 MiB.
const MEMORY_MAX: usize = 64 << 20;

const STAMP_BYTES: usize = 32;

fn check_round_trip(entries: &[(Vec<u8>, Vec<u8>)]) {
    let read = pack_blocks(entries).into_iter().flat_map(|block| unpack_block(&block).unwrap());
    assert_eq!(read.collect::<Vec<_>>(), entries);
}

fuzz_target!(|data: &[u8]| {
    let Some((size, columns)) = data.split_first_chunk::<2>() else { return };
    for block in [data.to_vec(), [&size[..], &zstd::bulk::compress(columns, 1).unwrap()].concat()] {
        let (entries, peak) = peak_of(|| unpack_block(&block));
        assert!(peak <= MEMORY_MAX, "{peak} bytes");
        check_round_trip(&entries.unwrap_or_default());
    }

    let entry = |(number, value): (u16, &[u8])| {
        let mut stamp = value.to_vec();
        stamp.resize(STAMP_BYTES, 0);
        (number.to_be_bytes().to_vec(), [&stamp, value].concat())
    };
    check_round_trip(&Vec::from_iter((0..).zip(data.split(|byte| *byte == b'|')).map(entry)));
});
