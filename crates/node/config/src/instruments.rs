//! Reads a file of instruments.

use std::path::Path;

use tickwire_auth::files::unreadable;
use tickwire_market::{
    InstrumentColumns, InstrumentsFile, Moment,
    text::{ReadError, Text},
};

/// Enough for two million instruments. A larger file is probably a mistake.
const FILE_BYTES_MAX: usize = 128 << 20;

/// The error message is meant to follow the name of a setting.
pub(super) fn read_instruments(path: &Path, columns: &InstrumentColumns) -> Result<InstrumentsFile, String> {
    if path.metadata().is_ok_and(|metadata| !metadata.is_file()) {
        return Err(format!("{} is a directory, a pipe or a device; name a file", path.display()));
    }
    let text = Text::open(path).and_then(|text| text.read_all(FILE_BYTES_MAX)).map_err(|error| match error {
        ReadError::Io(error) => unreadable(path, &error),
        error => format!("cannot read {}: {error}", path.display()),
    })?;
    InstrumentsFile::parse(&text, columns).map_err(|error| format!("{}:{error}", path.display()))
}

/// The warnings about a file. There are none if all its columns and rows were taken as they are.
pub(super) fn report(path: &Path, file: &InstrumentsFile) -> Vec<String> {
    let path = path.display();
    let mut lines = Vec::from_iter(file.columns_note.iter().map(|(line, note)| format!("{path}:{line}: {note}")));
    let [taken, repaired, skipped] = file.verdicts.totals();
    if !lines.is_empty() || repaired + skipped > 0 {
        lines.push(format!("{path}: rows: {taken} taken, {repaired} repaired, {skipped} skipped"));
    }
    lines.extend(file.verdicts.warnings().map(|warning| format!("{path}: {warning}")));
    lines.extend(contract_warnings(file).map(|warning| format!("{path}: {warning}")));
    lines
}

/// Both usually mean that a column is misread or missing.
fn contract_warnings(file: &InstrumentsFile) -> impl Iterator<Item = String> {
    let now_us = Moment::now().unix_us;
    let contracts = || file.instruments.iter().filter_map(|(_, instrument)| instrument.contract.as_deref());
    let expired = contracts().filter(|it| it.expiry.is_some_and(|day| day.is_over(now_us, || None))).count();
    let all = file.instruments.iter().count();
    let chainless = contracts().filter(|it| it.strike.is_some() && it.underlying.is_empty()).count();

    let warnings = [
        (2 * expired > all).then(|| format!("{expired} of {all} instruments have expired, so searches leave them out")),
        (chainless > 0).then(|| {
            format!("{chainless} of {all} instruments have a strike, but no underlying, so no chain has them; name its column in market.instrument_columns")
        }),
    ];
    warnings.into_iter().flatten()
}
