//! The file with the rows that a receiver has refused: one JSON object on each line.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use serde_json::json;
use tickwire_connectors::to_hex;
use tickwire_store::{DiskSpace, SizeLimit};

use super::{Format, batch::Batch, delivery::RefusedRow};

/// A full file replaces the previous one, so the newest rows stay.
const FILE_LIMIT: SizeLimit = SizeLimit::WhileRoom(32 << 20);

#[derive(Debug, Clone)]
pub(super) struct RefusedFile {
    pub(super) path: PathBuf,
    limit: SizeLimit,
}

impl RefusedFile {
    pub(super) fn new(log_directory: &Path, sink: &str) -> Self {
        Self { path: log_directory.join("refused").join(format!("{sink}.ndjson")), limit: FILE_LIMIT }
    }

    /// Appends and syncs, because the cursor then moves beyond these rows.
    pub(super) fn append(&self, lines: &str) -> io::Result<()> {
        self.path.parent().map_or(Ok(()), fs::create_dir_all)?;
        let bytes_max = |used| self.limit.refused_bytes(used, DiskSpace::of(&self.path)).max(self.limit.bytes());
        let is_full = |used| used + lines.len() as u64 > bytes_max(used);
        if fs::metadata(&self.path).is_ok_and(|file| is_full(file.len())) {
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
    fn no_row_is_deleted_while_the_disk_has_room() {
        let directory = tempfile::tempdir().unwrap();
        let file = RefusedFile::new(directory.path(), "a");
        file.append("1\n").unwrap();
        File::options().write(true).open(&file.path).unwrap().set_len(FILE_LIMIT.bytes()).unwrap();

        file.append("2\n").unwrap();
        assert_eq!(fs::metadata(&file.path).unwrap().len(), FILE_LIMIT.bytes() + 2);
    }

    #[test]
    fn two_files_keep_the_newest_rows() {
        let directory = tempfile::tempdir().unwrap();
        let file = RefusedFile { limit: SizeLimit::Fixed(4), ..RefusedFile::new(directory.path(), "a") };
        for number in 1..=7 {
            file.append(&format!("{number}\n")).unwrap();
        }
        let refused = directory.path().join("refused");
        assert_eq!(fs::read_dir(&refused).unwrap().count(), 2);
        assert_eq!(fs::read_to_string(refused.join("a.old.ndjson")).unwrap(), "5\n6\n");
        assert_eq!(fs::read_to_string(refused.join("a.ndjson")).unwrap(), "7\n");
    }
}
