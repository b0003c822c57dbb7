//! The names, order and continuation of exported files. `tests/extensions/streams` reads them with other programs.

use std::sync::Arc;

use parquet::{
    file::reader::{FileReader as _, SerializedFileReader},
    record::RowAccessor as _,
};
use tickwire_market::{Decimal, Tick, TickRecorder as _};

use super::*;
use crate::log::{TickLog, TickLogConfig, fixtures::quote_tick};

fn record(directory: &Path, ticks: Vec<Tick>) {
    TickLog::open(TickLogConfig::new(directory.join("log")), Arc::default()).unwrap().record(ticks);
}

fn open(directory: &Path) -> Result<Export, ExportError> {
    Export::open(LogDirectory::open(&directory.join("log")).unwrap(), &directory.join("out"))
}

/// The day, the first position and the rows of each new file.
fn export(directory: &Path) -> Vec<String> {
    let show = |path: PathBuf| {
        let reader = SerializedFileReader::new(File::open(&path).unwrap()).unwrap();
        let rows = reader.get_row_iter(None).unwrap().map(Result::unwrap);
        let rows: String =
            rows.map(|row| format!(" {}{}", row.get_string(0).unwrap(), row.get_double(3).unwrap())).collect();
        let first: u64 = path.file_stem().unwrap().to_str().unwrap()[17..].parse().unwrap();
        format!("{} {first}:{rows}", path.parent().unwrap().file_name().unwrap().display())
    };
    open(directory).unwrap().run(drop, |gap| panic!("{gap}")).unwrap().files.into_iter().map(show).collect()
}

#[test]
fn each_hour_gets_a_sorted_file_and_each_tick_is_exported_once() {
    let directory = tempfile::tempdir().unwrap();
    let next_day = Tick { accepted_us: quote_tick("A", 4).accepted_us + 86_400_000_000, ..quote_tick("A", 4) };
    record(directory.path(), vec![quote_tick("B", 1), quote_tick("A", 2), quote_tick("B", 3), next_day]);
    assert_eq!(export(directory.path()), ["2026-12-22 0: A2 B1 B3", "2026-12-23 3: A4"]);
    assert_eq!(export(directory.path()), [""; 0]);
    record(directory.path(), vec![quote_tick("C", 5)]);
    assert_eq!(export(directory.path()), ["2026-12-22 4: C5"]);
}

#[test]
fn second_export_of_a_log_to_a_directory_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    record(directory.path(), Vec::new());
    let _first = open(directory.path()).unwrap();
    assert!(matches!(open(directory.path()), Err(ExportError::Running(_))));
}

#[test]
fn log_that_is_shorter_than_its_export_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    record(directory.path(), vec![quote_tick("A", 1)]);
    let position_file = open(directory.path()).unwrap().position_file;
    fs::write(position_file, "2\n").unwrap();
    assert!(matches!(open(directory.path()), Err(ExportError::LogIsShorter(_))));
}

proptest::proptest! {
    #[test]
    fn number_equals_its_parsed_text(mantissa in 0..1_u128 << 59, shift in 0..50, scale in 0..=Decimal::DIGITS_MAX) {
        let number = Decimal::from_parts(mantissa >> shift, scale).unwrap();
        proptest::prop_assert_eq!(file::nearest_double(number), number.to_string().parse::<f64>().unwrap());
    }
}
