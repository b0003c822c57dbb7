//! Finds the files of an import, and reads their lines.

use std::{
    fmt, fs, io,
    path::{Path, PathBuf},
    sync::{Arc, atomic::AtomicU64},
};

use tickwire_quotes::{
    BarFile, BarOptions, BarTable, Records,
    text::{LINE_MAX, Line, Lines},
};

use crate::{
    failure::{Failure, Outcome},
    plain,
};

/// Other files in folders, such as checksums, are left out.
const EXTENSIONS: [&str; 5] = ["csv", "tsv", "txt", "zip", "gz"];

/// The most bytes of the lines from which the layout is detected.
const HEAD_BYTES_MAX: usize = 4 << 20;

/// A file, or standard input.
pub(super) struct InputFile {
    path: PathBuf,
    pub(super) bytes: u64,
    /// Whether the user has named only its folder.
    pub(super) is_in_folder: bool,
}

/// The files at some paths.
#[derive(Default)]
pub(super) struct Listing {
    pub(super) files: Vec<InputFile>,
    pub(super) left_out: Vec<PathBuf>,
}

impl Listing {
    pub(super) fn of(paths: &[PathBuf]) -> Result<Self, Failure> {
        let mut listing = Self::default();
        for path in paths {
            match path.as_os_str() == "-" {
                true => listing.files.push(InputFile { path: path.clone(), bytes: 0, is_in_folder: false }),
                false => listing.add(&plain::path(path), false)?,
            }
        }
        if listing.files.is_empty() {
            return Err(Failure::usage(format!("the directory has no files that end with {}", EXTENSIONS.join(", "))));
        }
        Ok(listing)
    }

    fn add(&mut self, path: &Path, is_in_folder: bool) -> Outcome {
        let unreadable = |error: io::Error| Failure::usage(format!("{}: {error}", path.display()));
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        if is_in_folder && (name.starts_with('.') || name.starts_with("readme")) {
            return Ok(());
        }
        let metadata = fs::metadata(path).map_err(unreadable)?;
        let is_table = metadata.is_file() && name.rsplit_once('.').is_some_and(|(_, end)| EXTENSIONS.contains(&end));
        if metadata.is_dir() {
            let entries = fs::read_dir(path).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
            let mut paths: Vec<PathBuf> = entries.map_err(unreadable)?;
            paths.sort();
            paths.iter().try_for_each(|path| self.add(path, true))?;
        } else if is_table || !is_in_folder {
            self.files.push(InputFile { path: path.to_owned(), bytes: metadata.len(), is_in_folder });
        } else {
            self.left_out.push(path.to_owned());
        }
        Ok(())
    }
}

impl InputFile {
    fn is_stdin(&self) -> bool {
        self.path.as_os_str() == "-"
    }

    pub(super) fn open(&self, bytes_read: Arc<AtomicU64>) -> Result<OpenFile<'_>, Failure> {
        let lines = if self.is_stdin() { Lines::new(io::stdin()) } else { Lines::open(&self.path, bytes_read) };
        let lines = lines.map_err(|error| self.failure(error))?;
        let member = lines.member().map(str::to_owned);
        let mut open =
            OpenFile { file: self, head: Vec::new(), is_head_ended: true, rest: Records::new(lines), member };
        let mut bytes = 0;
        while open.head.len() < BarTable::FIRST_LINES && bytes < HEAD_BYTES_MAX {
            let Some((line, ended)) = open.next_line()?.map(|line| (line.bytes.to_vec(), line.ended)) else { break };
            open.is_head_ended = ended;
            bytes += line.len();
            open.head.push(line);
        }
        Ok(open)
    }

    pub(super) fn failure(&self, reason: impl fmt::Display) -> Failure {
        Failure::failed(format!("{self}: {reason}"))
    }
}

impl fmt::Display for InputFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_stdin() { f.write_str("standard input") } else { write!(f, "{}", self.path.display()) }
    }
}

/// A file whose first lines are in memory.
pub(super) struct OpenFile<'a> {
    file: &'a InputFile,
    head: Vec<Vec<u8>>,
    /// Whether a line end follows the last line of `head`.
    is_head_ended: bool,
    rest: Records,
    /// The name of the table in a zip archive.
    member: Option<String>,
}

impl OpenFile<'_> {
    /// `None` if the file has no rows.
    pub(super) fn detect(&mut self, options: &BarOptions) -> Result<Option<BarTable>, Failure> {
        let lines: Vec<&[u8]> = self.head.iter().map(Vec::as_slice).collect();
        // Lean's folders say what its tables mean.
        let path = std::path::absolute(&self.file.path).ok().filter(|_| !self.file.is_stdin());
        let file = BarFile { path: path.as_deref(), member: self.member.as_deref() };
        let table = BarTable::detect(&lines, file, options).map_err(|error| self.file.failure(error))?;
        if table.is_none() && self.next_line()?.is_some() {
            return Err(self.file.failure(format_args!("the first {} lines have no bars", self.head.len())));
        }
        Ok(table)
    }

    /// Passes each line to `read`.
    pub(super) fn for_each_line(mut self, mut read: impl FnMut(Line<'_>) -> Outcome) -> Outcome {
        let last = self.head.len() as u64;
        for (number, bytes) in (1..).zip(std::mem::take(&mut self.head)) {
            read(Line { number, bytes: &bytes, ended: number < last || self.is_head_ended, too_long: false })?;
        }
        while let Some(line) = self.next_line()? {
            read(line)?;
        }
        Ok(())
    }

    fn next_line(&mut self) -> Result<Option<Line<'_>>, Failure> {
        match self.rest.next_line().map_err(|error| self.file.failure(error))? {
            Some(Line { too_long: true, number, .. }) => Err(self
                .file
                .failure(format_args!("line {number} has more than {LINE_MAX} bytes; expected a table of bars"))),
            line => Ok(line),
        }
    }
}
