//! Reads files up to a size, so that a wrong path cannot fill the memory.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

/// The limit for a file with certificates or a key. The bundle of all public authorities has 250 KiB.
pub const PEM_BYTES_MAX: u64 = 4 << 20;

/// Reads a whole file of at most `bytes_max` bytes. The size is checked while reading, because pipes and devices have no size.
///
/// # Errors
/// If the file cannot be read. A file that is too large has the kind [`io::ErrorKind::FileTooLarge`].
pub fn read_bounded(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut contents = Vec::new();
    File::open(path)?.take(bytes_max.saturating_add(1)).read_to_end(&mut contents)?;
    if contents.len() as u64 > bytes_max {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it has more than {bytes_max} bytes")));
    }
    Ok(contents)
}

/// Like [`read_bounded`], for a text such as a secret or a configuration.
///
/// # Errors
/// Those of [`read_bounded`] and [`decode_text`].
pub fn read_text(path: &Path, bytes_max: u64) -> io::Result<String> {
    decode_text(&read_bounded(path, bytes_max)?)
}

/// Reads a file in PEM, as UTF-8. Unlike in other texts, the comments between its sections may have any encoding.
///
/// # Errors
/// Those of [`read_bounded`].
pub fn read_pem(path: &Path) -> io::Result<Vec<u8>> {
    let bytes = read_bounded(path, PEM_BYTES_MAX)?;
    // A chain is often made by joining files, each with its own byte order mark.
    Ok(encoding_rs::UTF_8.decode(&bytes).0.replace('\u{feff}', "").into_bytes())
}

/// Decodes UTF-8, or UTF-16 that begins with a byte order mark. The mark is removed.
///
/// # Errors
/// Any other content has the kind [`io::ErrorKind::InvalidData`].
pub fn decode_text(bytes: &[u8]) -> io::Result<String> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    // UTF-16 without a mark would pass as UTF-8 with a zero beside each character.
    if is_malformed || text.trim_end_matches(['\0', '\r', '\n']).contains('\0') {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "it is not UTF-8 text; save it as UTF-8"));
    }
    Ok(text.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "schlüssel\r\n";

    #[test]
    fn byte_order_mark_selects_the_encoding() {
        let marked = format!("\u{feff}{TEXT}");
        let utf16 = |order: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(order).collect::<Vec<u8>>();
        for bytes in [TEXT.into(), marked.clone().into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(decode_text(&bytes).unwrap(), TEXT);
        }
    }

    #[test]
    fn joined_pem_files_lose_all_their_marks() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, b"\xef\xbb\xbfone\nZ\xfcrich\n\xef\xbb\xbftwo\n").unwrap();
        assert_eq!(read_pem(file.path()).unwrap(), "one\nZ\u{fffd}rich\ntwo\n".as_bytes());
    }

    #[test]
    fn other_encodings_are_refused_with_advice() {
        for bytes in [&b"schl\xfcssel"[..], b"k\0e\0y\0", b"\0k\0e\0y", b"\xff\xfek\0e"] {
            assert!(decode_text(bytes).unwrap_err().to_string().contains("save it as UTF-8"), "{bytes:?}");
        }
    }
}
