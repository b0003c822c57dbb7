//! Unpacks gzip, and refuses other packed and binary formats by name. Formats are detected by their first bytes, not by file names.

use std::io::{self, BufRead, Cursor, Read};

use flate2::bufread::MultiGzDecoder;

use super::{ReadError, Usage, zip};

/// The first bytes of every gzip file (RFC 1952, 2.3.1).
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// How often a text may be packed. Browsers and scripts pack some files twice; more levels are a mistake or an attack.
const LEVELS_MAX: usize = 3;
/// The longest look at the start of a source. The mark of tar is at 257.
const HEAD_MAX: usize = 512;
/// The start that must be there before the format is decided, unless the source ends. A pipe with slow lines must not be held up by more.
const HEAD_MIN: usize = 4;

const UNPACK: &str = "unpack it first";
const EXPORT: &str = "save it as CSV first";

/// Formats that are refused: the place and value of their mark, their name, and the advice.
const UNSUPPORTED: [(usize, &[u8], &str, &str); 13] = [
    (4, b"1AY&SY", "a bzip2 file", UNPACK),
    (0, &[0x28, 0xb5, 0x2f, 0xfd], "a zstd file", UNPACK),
    (0, &[0xfd, b'7', b'z', b'X', b'Z', 0], "an xz file", UNPACK),
    (0, &[b'7', b'z', 0xbc, 0xaf, 0x27, 0x1c], "a 7z archive", UNPACK),
    (0, b"Rar!\x1a\x07", "a rar archive", UNPACK),
    (0, &[0x04, 0x22, 0x4d, 0x18], "an lz4 file", UNPACK),
    (0, &[0x1f, 0x9d], "a compress (.Z) file", UNPACK),
    (0, &[0x5d, 0, 0], "an LZMA file", "unpack it first, or save it as CSV if it is a .bi5 file"),
    (257, b"ustar", "a tar archive", UNPACK),
    (0, &[0xd0, 0xcf, 0x11, 0xe0, 0xa1, 0xb1, 0x1a, 0xe1], "an Excel workbook", EXPORT),
    (0, b"PAR1", "a Parquet file", EXPORT),
    (0, b"ARROW1", "an Arrow file", EXPORT),
    (0, b"SQLite format 3\0", "an SQLite database", EXPORT),
];

/// Names the packed or binary format of a source that starts with these bytes, and says what to do. `None` for text, gzip and zip.
#[must_use]
pub fn unsupported_format(head: &[u8]) -> Option<String> {
    let known = UNSUPPORTED.iter().find(|(at, mark, ..)| head.get(*at..).is_some_and(|rest| rest.starts_with(mark)));
    match (known, head) {
        (Some((_, _, name, advice)), _) => Some(format!("it is {name}; {advice}")),
        // UTF-16 without a byte order mark would pass as UTF-8 with a zero beside each character.
        (None, [0, 1..=127, 0, ..] | [1..=127, 0, 1..=127, 0, ..]) => {
            Some("it is not UTF-8 text; save it as UTF-8".to_owned())
        }
        (None, _) => None,
    }
}

/// Unpacks a source until it is text.
pub(super) fn unpack(source: impl Read + Send + 'static, usage: Usage) -> Result<Box<dyn BufRead + Send>, ReadError> {
    let (mut head, source) = peek(source)?;
    let mut reader: Box<dyn BufRead + Send> = Box::new(usage.buffered(source));
    for _ in 0..LEVELS_MAX {
        if zip::is_zip(&head) {
            let what =
                "it is a zip archive, which can be read only as a file of its own; name the file, or unpack it first";
            return Err(ReadError::Unsupported(what.to_owned()));
        }
        if let Some(what) = unsupported_format(&head) {
            return Err(ReadError::Unsupported(what));
        }
        if !head.starts_with(&GZIP_MAGIC) {
            return Ok(reader);
        }
        // A file can have several gzip members in a row, for example a log that was appended to.
        let (inner_head, unpacked) = peek(MultiGzDecoder::new(reader))?;
        head = inner_head;
        reader = Box::new(usage.buffered(unpacked));
    }
    Err(ReadError::Unsupported(format!("it is compressed more than {} times; {UNPACK}", LEVELS_MAX - 1)))
}

/// A source whose first bytes were looked at.
pub(super) type Peeked<R> = io::Chain<Cursor<Vec<u8>>, R>;

/// Returns the first bytes of a source, and the source from its start.
pub(super) fn peek<R: Read>(mut source: R) -> io::Result<(Vec<u8>, Peeked<R>)> {
    let mut head = vec![0; HEAD_MAX];
    let mut length = 0;
    while length < HEAD_MIN {
        match source.read(&mut head[length..]) {
            Ok(0) => break,
            Ok(count) => length += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    head.truncate(length);
    Ok((head.clone(), Cursor::new(head).chain(source)))
}
