//! Creates the files of a setup in the current directory: all of them, or none.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, Read as _, Write as _},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _},
};

use anyhow::Context as _;

use super::setup::{Content, Entry, Setup};
use crate::failure::Failure;

/// Returns the names that are new in the current directory.
pub(super) fn write(setup: &Setup) -> Result<Vec<String>, Failure> {
    let entries = setup.entries();
    let names: Vec<_> = entries.iter().map(|entry| entry.path.clone()).filter(|path| !path.contains('/')).collect();
    let existing: Vec<_> = names.iter().map(String::as_str).filter(|name| fs::symlink_metadata(name).is_ok()).collect();
    if !existing.is_empty() {
        return Err(Failure::failed(format!(
            "this directory already contains {}, so nothing was written; run the command in an empty directory",
            existing.join(", ")
        )));
    }
    let mut created = Vec::new();
    let written = entries
        .iter()
        .try_for_each(|entry| create(setup, entry, &mut created).with_context(|| format!("create {}", entry.path)));
    if written.is_err() {
        // Leftovers would block the next attempt.
        for path in created.iter().rev() {
            let _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
        }
    }
    written?;
    Ok(names)
}

/// Sets the mode on creation, so that nobody else can open a secret even for a moment.
fn create<'a>(setup: &Setup, Entry { path, content }: &'a Entry, created: &mut Vec<&'a str>) -> io::Result<()> {
    let (mode, text) = match content {
        Content::Directory => {
            DirBuilder::new().mode(0o700).create(path)?;
            created.push(path);
            return Ok(());
        }
        Content::Secret => (0o600, secret()?),
        Content::EmptySecret => (0o600, String::new()),
        Content::Text(text) => (0o644, text.clone()),
        Content::Script(text) => (0o755, text.clone()),
        Content::Compose => {
            let owner = fs::metadata("secrets")?;
            (0o644, setup.compose(&format!("{}:{}", owner.uid(), owner.gid())))
        }
    };
    let mut file = File::options().write(true).create_new(true).mode(mode).open(path)?;
    created.push(path);
    file.write_all(text.as_bytes())
}

/// 256 random bits in hexadecimal. There is no line break, which a backend that signs tokens might take for part of the secret.
fn secret() -> io::Result<String> {
    let mut bytes = [0; 32];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(bytes.map(|byte| format!("{byte:02x}")).concat())
}
