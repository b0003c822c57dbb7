//! Reads a file of instruments.

use std::path::Path;

use tickwire_auth::files::unreadable;
use tickwire_market::{
    text::{ReadError, Text},
    unstable::{InstrumentColumns, InstrumentsFile},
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
    InstrumentsFile::parse_with(&text, columns).map_err(|error| format!("{}:{error}", path.display()))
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
    lines
}
