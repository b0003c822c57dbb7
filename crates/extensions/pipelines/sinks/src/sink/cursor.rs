//! The file with the position of a reader in a log.
//!
//! It is one line of a fixed length with a checksum, and is overwritten in place. So it also works on a full disk.

use std::{
    fs::File,
    io::{self, Read as _},
    os::unix::fs::FileExt as _,
    path::Path,
};

use crate::log::{LogId, Position};

const PREFIX: &str = "tickwire-cursor 1";

/// The progress of a sink.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cursor {
    /// The log to which the positions refer.
    pub log: LogId,
    /// All ticks before this position are done.
    pub next: Position,
    /// The end of the batch that is being sent. Without one, it equals `next`.
    pub batch_end: Position,
}

/// The content of a cursor's file.
#[derive(Debug, PartialEq, Eq)]
pub enum SavedCursor {
    /// There is no file.
    Missing,
    /// The checksum or the format is wrong.
    Damaged,
    /// The file has this cursor.
    Valid(Cursor),
}

impl Cursor {
    /// A cursor without a batch in flight.
    #[must_use]
    pub fn at(log: LogId, next: Position) -> Self {
        Self { log, next, batch_end: next }
    }

    /// Reads the file. An error does not mean that it is damaged, and may be temporary.
    pub fn load(path: &Path) -> io::Result<SavedCursor> {
        let mut bytes = Vec::new();
        match File::open(path).and_then(|file| file.take(256).read_to_end(&mut bytes)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(SavedCursor::Missing),
            Err(error) => Err(error),
            Ok(_) => Ok(Self::parse(&String::from_utf8_lossy(&bytes)).map_or(SavedCursor::Damaged, SavedCursor::Valid)),
        }
    }

    /// Writes the file. It is synced only before a batch is sent, because losing a later confirmation only repeats that
    /// batch.
    pub fn save(&self, path: &Path) -> io::Result<()> {
        let file = File::options().write(true).create(true).truncate(false).open(path)?;
        let line = self.line();
        file.write_all_at(line.as_bytes(), 0)?;
        if file.metadata()?.len() > line.len() as u64 {
            file.set_len(line.len() as u64)?;
        }
        if self.batch_end > self.next { file.sync_data() } else { Ok(()) }
    }

    fn line(&self) -> String {
        let fields = format!("{PREFIX} {:016x} {:020} {:020}", self.log.0, self.next, self.batch_end);
        let mut checksum = flate2::Crc::new();
        checksum.update(fields.as_bytes());
        format!("{fields} {:08x}\n", checksum.sum())
    }

    fn parse(text: &str) -> Option<Self> {
        let mut words = text.strip_prefix(PREFIX)?.split_whitespace();
        let log = LogId(u64::from_str_radix(words.next()?, 16).ok()?);
        let cursor = Self { log, next: words.next()?.parse().ok()?, batch_end: words.next()?.parse().ok()? };
        (cursor.line() == text).then_some(cursor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CURSOR: Cursor = Cursor { log: LogId(0xab), next: 7, batch_end: 12 };

    #[test]
    fn released_line_is_read() {
        let line = "tickwire-cursor 1 00000000000000ab 00000000000000000007 00000000000000000012 836257d4\n";
        assert_eq!(CURSOR.line(), line);
        assert_eq!(Cursor::parse(line), Some(CURSOR));
    }

    #[test]
    fn each_changed_or_missing_byte_is_noticed() {
        let line = CURSOR.line();
        for at in 0..line.len() {
            let mut changed = line.clone().into_bytes();
            changed[at] ^= 1;
            assert_eq!(Cursor::parse(std::str::from_utf8(&changed).unwrap()), None, "byte {at}");
            assert_eq!(Cursor::parse(&line[..at]), None, "{at} bytes");
        }
    }

    #[test]
    fn longer_damaged_file_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.cursor");
        assert_eq!(Cursor::load(&path).unwrap(), SavedCursor::Missing);
        std::fs::write(&path, [0xff; 1_000]).unwrap();
        assert_eq!(Cursor::load(&path).unwrap(), SavedCursor::Damaged);
        CURSOR.save(&path).unwrap();
        assert_eq!(Cursor::load(&path).unwrap(), SavedCursor::Valid(CURSOR));
    }
}
