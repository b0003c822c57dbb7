//! Files of instruments.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tickwire_market::{Decimal, InstrumentColumns, InstrumentsFile};

fuzz_target!(|data: &[u8]| {
    let numbers = [("symbol".into(), "2".into()), ("name".into(), "1".into())];
    let numbered = |_| InstrumentsFile::parse(data, &InstrumentColumns::new(&numbers).expect("valid columns"));
    let Ok(file) = InstrumentsFile::parse(data, &InstrumentColumns::default()).or_else(numbered) else { return };
    let [taken, repaired, _] = file.verdicts.totals();
    assert_eq!(taken + repaired, file.instruments.iter().len() as u64);
    for (_, instrument) in file.instruments.iter() {
        assert!(!instrument.name.contains(['\n', '\r']));
        assert!(!instrument.tick_size.is_some_and(Decimal::is_zero));
        let ratio = instrument.splits.between(i64::MIN, i64::MAX);
        assert!(!ratio.price("100".parse().expect("a decimal")).is_zero());
    }
});
