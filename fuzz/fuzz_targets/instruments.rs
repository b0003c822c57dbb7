//! Files of instruments.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tickwire_market::{Decimal, unstable::InstrumentsFile};

fuzz_target!(|data: &[u8]| {
    let Ok(file) = InstrumentsFile::parse(data) else { return };
    for (_, instrument) in file.instruments.iter() {
        assert!(!instrument.name.contains(['\n', '\r']));
        assert!(!instrument.tick_size.is_some_and(Decimal::is_zero));
        let ratio = instrument.splits.between(i64::MIN, i64::MAX);
        assert!(!ratio.price("100".parse().expect("a decimal")).is_zero());
    }
});
