//! Keeps the bookmarks for a restart of all nodes. The file is not synced: without it, feeds only rely on their
//! offsets.

use std::{fs, io, path::PathBuf};

use super::Bookmark;

#[derive(Debug)]
pub(crate) struct BookmarkFile {
    path: PathBuf,
    saved: Vec<Bookmark>,
    is_failing: bool,
}

impl BookmarkFile {
    /// Also returns the content. This blocks.
    pub(crate) fn open(path: PathBuf) -> (Self, Vec<Bookmark>) {
        let read = fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        let saved = read.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(file = %path.display(), %error, "cannot read the bookmarks of the feeds");
            }
            Vec::new()
        });
        (Self { path, saved: saved.clone(), is_failing: false }, saved)
    }

    /// This blocks.
    pub(crate) fn save(&mut self, bookmarks: Vec<Bookmark>) {
        if bookmarks == self.saved {
            return;
        }
        let written = self.write(&bookmarks);
        let was_failing = std::mem::replace(&mut self.is_failing, written.is_err());
        match written {
            Ok(()) => self.saved = bookmarks,
            Err(_) if was_failing => {}
            Err(error) => tracing::warn!(file = %self.path.display(), %error, "cannot save the bookmarks of the feeds"),
        }
    }

    fn write(&self, bookmarks: &[Bookmark]) -> io::Result<()> {
        let part = self.path.with_extension("part");
        fs::write(&part, serde_json::to_vec(bookmarks)?)?;
        fs::rename(part, &self.path)
    }
}
