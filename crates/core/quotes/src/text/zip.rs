//! Reads the data file in a zip archive.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use flate2::bufread::DeflateDecoder;
use rawzip::{CompressionMethod, ErrorKind, RECOMMENDED_BUFFER_SIZE, ZipArchive, ZipArchiveEntryWayfinder};

use super::{CountedFile, ReadError, Usage};

/// The extensions of texts about the data. Archives of data sellers often have one beside the data file.
const NOTES: [&str; 8] = ["txt", "md", "pdf", "html", "htm", "xml", "checksum", "sha256"];
/// The most names of files in an error message.
const NAMES_MAX: usize = 3;

/// Whether a source that starts with these bytes is a zip archive.
pub(super) fn is_zip(head: &[u8]) -> bool {
    // The second one is an archive without files.
    head.starts_with(b"PK\x03\x04") || head.starts_with(b"PK\x05\x06")
}

struct Member {
    name: String,
    method: CompressionMethod,
    encrypted: bool,
    place: ZipArchiveEntryWayfinder,
}

/// Opens the only data file of an archive. Returns its name and its unpacked content, which may be packed once more.
pub(super) fn open_data_file(
    path: &Path,
    bytes_read: Arc<AtomicU64>,
    usage: Usage,
) -> Result<(String, Box<dyn Read + Send>), ReadError> {
    let mut buffer = vec![0; RECOMMENDED_BUFFER_SIZE];
    let archive = ZipArchive::from_file(File::open(path)?, &mut buffer).map_err(damaged)?;
    let member = data_file(&archive, &mut buffer)?;
    if member.encrypted {
        return Err(refused(format!("{} in the zip archive needs a password", member.name)));
    }
    let entry = archive.get_entry(member.place).map_err(damaged)?;
    let (start, end) = entry.compressed_data_range();
    let mut file = CountedFile::open(path, bytes_read, usage)?;
    file.seek(start)?;
    let packed = usage.buffered(file.take(end.saturating_sub(start)));
    // Both readers also compare the checksum and the size at the end.
    let content: Box<dyn Read + Send> = match member.method {
        CompressionMethod::STORE => Box::new(entry.verifying_reader(packed)),
        CompressionMethod::DEFLATE => Box::new(entry.verifying_reader(DeflateDecoder::new(packed))),
        other => {
            let method = other.name().unwrap_or("an unknown method");
            return Err(refused(format!("{} in the zip archive is compressed with {method}", member.name)));
        }
    };
    Ok((member.name, content))
}

/// Finds the only data file. Folders, hidden files and the notes beside a data file do not count.
fn data_file(archive: &ZipArchive<rawzip::FileReader>, buffer: &mut [u8]) -> Result<Member, ReadError> {
    let mut data = Candidates::default();
    let mut notes = Candidates::default();
    let mut entries = archive.entries(buffer);
    while let Some(entry) = entries.next_entry().map_err(damaged)? {
        let name = String::from_utf8_lossy(entry.file_path().as_bytes()).into_owned();
        if name == "[Content_Types].xml" || name == "META-INF/manifest.xml" {
            return Err(ReadError::Unsupported(
                "it is a workbook of a spreadsheet program; save it as CSV first".into(),
            ));
        }
        let file = name.rsplit(['/', '\\']).next().unwrap_or_default();
        if entry.is_dir() || file.starts_with('.') || name.starts_with("__MACOSX/") {
            continue;
        }
        let extension = file.rsplit_once('.').map(|(_, extension)| extension.to_ascii_lowercase());
        let is_note = extension.is_some_and(|extension| NOTES.contains(&extension.as_str()));
        let member = Member {
            name,
            method: entry.compression_method(),
            encrypted: entry.flags().is_encrypted(),
            place: entry.wayfinder(),
        };
        if is_note { notes.add(member) } else { data.add(member) }
    }
    let found = if data.count == 0 { notes } else { data };
    match (found.count, found.first) {
        (1, Some(member)) => Ok(member),
        (0, _) | (_, None) => Err(refused("the zip archive has no files".to_owned())),
        (count, _) => Err(refused(format!("the zip archive has {count} files ({}, …)", found.names.join(", ")))),
    }
}

/// The files of one kind. Only the first names are kept, because an archive can have millions.
#[derive(Default)]
struct Candidates {
    first: Option<Member>,
    names: Vec<String>,
    count: u64,
}

impl Candidates {
    fn add(&mut self, member: Member) {
        self.count += 1;
        if self.names.len() < NAMES_MAX {
            self.names.push(member.name.clone());
        }
        self.first.get_or_insert(member);
    }
}

fn refused(what: String) -> ReadError {
    ReadError::Unsupported(format!("{what}; unpack it first"))
}

fn damaged(error: rawzip::Error) -> ReadError {
    match error.into_kind() {
        ErrorKind::IO(error) => error.into(),
        // The table of contents is at the end of an archive.
        ErrorKind::MissingEndOfCentralDirectory | ErrorKind::Eof => ReadError::Truncated,
        kind => ReadError::Io(io::Error::new(io::ErrorKind::InvalidData, format!("damaged zip archive: {kind}"))),
    }
}
