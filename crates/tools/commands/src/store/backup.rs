//! `tickwire store export`, `verify` and `import`

use std::{
    fs::File,
    io::{self, BufReader, BufWriter, Read, Seek as _, Write},
    path::PathBuf,
};

use tempfile::SpooledTempFile;
use tickwire_storage::stored_data::{StoredDataError, check_export_syntax, verify_export};

use super::{Source, open, open_for_reading};
use crate::{
    config::ConfigArgs,
    failure::{Failure, Outcome},
    output,
};

/// Piped input up to this size needs no temporary file, for which many containers have no place.
const SPOOL_MEMORY_BYTES: usize = 32 << 20;

/// Write all stored records as lines of JSON. The node can keep running
///
/// A running node first saves the bars that are only in its memory. If it cannot, the export fails.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire store export > backup.jsonl
  tickwire store export | jq -r 'select(.quote) | [.quote.symbol, .quote.bid, .quote.ask] | @csv'")]
pub(super) struct Export {
    #[command(flatten)]
    source: Source,
    /// Export only what is already stored, for example from a store that is full
    #[arg(long)]
    saved_only: bool,
}

/// Prove that an export is complete and undamaged, without a node or a store
///
/// The exit code is 1 if it is not, or if it has no checksums because Tickwire 0.5.0 or earlier wrote it.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire store verify backup.jsonl
  gzip -dc backup.jsonl.gz | tickwire store verify")]
pub(super) struct Verify {
    #[command(flatten)]
    input: ExportInput,
}

/// Add the records of an export to a store, keeping newer values and merging bars
///
/// Nodes read the store when they start. An export that is empty, truncated or damaged changes nothing.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  tickwire store import -c tickwire.toml backup.jsonl
  tickwire store import --set store.path=/var/lib/tickwire < backup.jsonl")]
pub(super) struct Import {
    #[command(flatten)]
    config: ConfigArgs,
    #[command(flatten)]
    input: ExportInput,
    /// Accept an export that is filtered, edited or incomplete. Piped input is then stored as it arrives
    #[arg(long)]
    no_verify: bool,
}

#[derive(Debug, clap::Args)]
struct ExportInput {
    /// The export. Without it, standard input is read
    #[arg(value_name = "FILE")]
    input: Option<PathBuf>,
}

impl ExportInput {
    /// `None` stands for standard input.
    fn open(&self) -> Result<Option<File>, Failure> {
        let Some(path) = &self.input else { return Ok(None) };
        File::open(path).map(Some).map_err(|error| Failure::usage(format!("{}: {error}", path.display())))
    }

    fn failure(&self, error: StoredDataError) -> Failure {
        let name = self.input.as_ref().map_or_else(|| "standard input".to_owned(), |path| path.display().to_string());
        match error {
            StoredDataError::Io(_) | StoredDataError::Line { .. } => Failure::failed(format!("{name}: {error}")),
            error => error.into(),
        }
    }
}

pub(super) async fn export(Export { source, saved_only }: Export) -> Outcome {
    let mut out = BufWriter::new(output::PrintableJson::new(io::stdout()));
    if source.offline {
        open_for_reading(source.config()).await?.export(&mut out).await?;
    } else {
        let path = if saved_only { "/store/export?saved_only=true" } else { "/store/export" };
        source.node()?.download(path, &mut out).await?;
    }
    out.flush().map_err(output::write_failure)
}

pub(super) fn verify(Verify { input }: Verify) -> Outcome {
    let summary = verify_export(BufReader::new(or_stdin(input.open()?))).map_err(|error| input.failure(error))?;
    if summary.unverified > 0 {
        return Err(Failure::failed(format!("{}; you can still import them", unverified(summary.unverified))));
    }
    let records = output::count(summary.verified, "record");
    output::print(format!("ok: {records} in {}\n", output::count(summary.exports, "complete export")))
}

pub(super) async fn import(Import { config, input, no_verify }: Import) -> Outcome {
    let failure = |error| input.failure(error);
    let lines = checked(input.open()?, no_verify).map_err(failure)?;
    let (stored, outdated) = open(config).await?.import(BufReader::new(lines)).await.map_err(failure)?;
    output::print_info(format_args!(
        "{} stored, {outdated} older than the stored ones",
        output::count(stored, "value")
    ));
    Ok(())
}

/// Reads the input once before the import, so that a wrong one changes nothing.
fn checked(file: Option<File>, no_verify: bool) -> Result<Box<dyn Read + Send>, StoredDataError> {
    match file {
        Some(mut file) if file.metadata()?.is_file() => {
            if no_verify {
                check_export_syntax(BufReader::new(&file))?;
            } else {
                verify_or_warn(&file)?;
            }
            file.rewind()?;
            Ok(Box::new(file))
        }
        pipe if no_verify => Ok(or_stdin(pipe)),
        pipe => {
            let mut spool = Spool { pipe: or_stdin(pipe), copy: SpooledTempFile::new(SPOOL_MEMORY_BYTES) };
            verify_or_warn(&mut spool)?;
            spool.copy.rewind()?;
            Ok(Box::new(spool.copy))
        }
    }
}

fn verify_or_warn(input: impl Read) -> Result<(), StoredDataError> {
    let summary = verify_export(BufReader::new(input))?;
    if summary.unverified > 0 {
        output::print_warning(unverified(summary.unverified));
    }
    Ok(())
}

fn unverified(records: u64) -> String {
    let records = output::count(records, "record");
    format!("{records} cannot be verified, because exports of Tickwire 0.5.0 and earlier have no checksums")
}

fn or_stdin(file: Option<File>) -> Box<dyn Read + Send> {
    match file {
        Some(file) => Box::new(file),
        None => Box::new(io::stdin()),
    }
}

/// Keeps a copy of what it reads, because a pipe cannot be read twice.
struct Spool {
    pipe: Box<dyn Read + Send>,
    copy: SpooledTempFile,
}

impl Read for Spool {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.pipe.read(buffer)?;
        self.copy.write_all(&buffer[..read]).map_err(|error| {
            io::Error::other(format!(
                "cannot keep a temporary copy: {error}; name a file, set TMPDIR to a writable directory, or pass --no-verify"
            ))
        })?;
        Ok(read)
    }
}
