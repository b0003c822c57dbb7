//! The file with the rows that a receiver has refused: one JSON object on each line.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use serde_json::json;
use tickwire_connectors::to_hex;

use super::{Format, batch::Batch, delivery::RefusedRow};

/// A full file replaces the previous one. So the newest rows stay, and a sink needs at most twice this size.
const FILE_BYTES_MAX: u64 = 32 << 20;

#[derive(Debug, Clone)]
pub(super) struct RefusedFile {
    pub(super) path: PathBuf,
    bytes_max: u64,
}

impl RefusedFile {
    pub(super) fn new(log_folder: &Path, sink: &str) -> Self {
        Self { path: log_folder.join("refused").join(format!("{sink}.ndjson")), bytes_max: FILE_BYTES_MAX }
    }

    /// Appends and syncs, because the cursor then moves beyond these rows.
    pub(super) fn append(&self, lines: &str) -> io::Result<()> {
        self.path.parent().map_or(Ok(()), fs::create_dir_all)?;
        if fs::metadata(&self.path).is_ok_and(|file| file.len() + lines.len() as u64 > self.bytes_max) {
            fs::rename(&self.path, self.path.with_extension("old.ndjson"))?;
        }
        let mut file = File::options().append(true).create(true).open(&self.path)?;
        file.write_all(lines.as_bytes())?;
        file.sync_data()
    }
}

/// The line for a row. A protobuf message is written in hexadecimal digits.
pub(super) fn line(batch: &Batch, format: &Format, refused: &RefusedRow, now_us: i64) -> String {
    let message = batch.message(format, refused.row);
    let row = match format {
        Format::Json | Format::Line { .. } => String::from_utf8_lossy(&message).into_owned(),
        Format::Protobuf => to_hex(&message),
    };
    format!("{}\n", json!({"at_us": now_us, "id": batch.row_id(refused.row), "error": refused.reason, "row": row}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_files_keep_the_newest_rows() {
        let folder = tempfile::tempdir().unwrap();
        let file = RefusedFile { bytes_max: 4, ..RefusedFile::new(folder.path(), "a") };
        for number in 1..=7 {
            file.append(&format!("{number}\n")).unwrap();
        }
        let refused = folder.path().join("refused");
        assert_eq!(fs::read_dir(&refused).unwrap().count(), 2);
        assert_eq!(fs::read_to_string(refused.join("a.old.ndjson")).unwrap(), "5\n6\n");
        assert_eq!(fs::read_to_string(refused.join("a.ndjson")).unwrap(), "7\n");
    }
}
