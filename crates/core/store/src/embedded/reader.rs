//! Walks the trees of a file without redb, which can neither verify beside commits nor read past damage.

use std::{fs::File, io, os::unix::fs::FileExt};

use super::{
    header::{Commit, Header},
    page::{Link, Page},
};

/// Receives a key and its value.
type Visitor<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), redb::Error> + 'a;

/// Reads the commits that the file had when the reader was made.
#[derive(Debug)]
pub(super) struct FileReader<'a> {
    file: &'a File,
    length: u64,
    pub(super) header: Header,
}

impl<'a> FileReader<'a> {
    pub(super) fn new(file: &'a File) -> io::Result<Self> {
        Ok(Self { file, length: file.metadata()?.len(), header: Header::read(file)? })
    }

    /// Only for a rescue. A verification must see the same header as redb.
    pub(super) fn with_mended_header(file: &'a File) -> io::Result<Self> {
        let mut reader = Self::new(file)?;
        reader.header.mend();
        Ok(reader)
    }

    /// The commit that redb opens. It reads the whole file only if a crash may have interrupted a commit.
    pub(super) fn current_commit(&self) -> Result<Commit, redb::Error> {
        let damaged = || redb::Error::Corrupted("the file has no intact commit".to_owned());
        if let Some(commit) = self.header.complete_commit() {
            return if commit.is_valid { Ok(commit) } else { Err(damaged()) };
        }

        for commit in self.header.commits().into_iter().rev().filter(|commit| commit.is_valid) {
            match self.verify(commit.tables.into_iter().chain(commit.system)) {
                Err(redb::Error::Corrupted(_)) => {}
                result => return result.map(|()| commit),
            }
        }
        Err(damaged())
    }

    /// Compares the checksums of all pages below some roots.
    pub(super) fn verify(&self, roots: impl IntoIterator<Item = Link>) -> Result<(), redb::Error> {
        let mut links = Vec::from_iter(roots);
        while let Some(link) = links.pop() {
            let bytes = self.read(&link)?;
            if !link.matches(&bytes) {
                return Err(redb::Error::Corrupted(wrong_checksum(self.header.locate(&link).start)));
            }
            links.extend(Page::new(&bytes, link.shape).into_iter().flat_map(Page::links));
        }
        Ok(())
    }

    /// Visits the pairs in the intact leaves of a table, in the order of their keys.
    pub(super) fn visit_intact(&self, root: Option<Link>, visit: &mut Visitor<'_>) -> Result<(), redb::Error> {
        let mut links = Vec::from_iter(root.map(|link| (link, true)));
        while let Some((link, is_parent_intact)) = links.pop() {
            let mut bytes = self.read(&link)?;
            let is_intact = link.matches(&bytes) || (is_parent_intact && link.mend(&mut bytes));
            let Some(page) = Page::new(&bytes, link.shape) else { continue };

            // The links of a damaged page are worth a try, since a wrong one cannot match its checksum. But following
            // them into another damaged page could lead in a circle.
            if is_intact || is_parent_intact {
                let first = links.len();
                links.extend(page.children().map(|child| (child, is_intact)));
                links[first..].reverse();
            }
            if is_intact {
                page.pairs().try_for_each(|(key, value)| visit(key, value))?;
            }
        }
        Ok(())
    }

    /// The part of a page that lies inside the file.
    fn read(&self, link: &Link) -> io::Result<Vec<u8>> {
        let place = self.header.locate(link);
        let length = place.end.min(self.length).saturating_sub(place.start);
        let mut bytes = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        self.file.read_exact_at(&mut bytes, place.start)?;
        Ok(bytes)
    }
}

pub(super) fn wrong_checksum(offset: u64) -> String {
    format!("the page at byte {offset} does not match its checksum")
}
