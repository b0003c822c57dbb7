//! Notices when mounted files have changed and come to rest.
//!
//! It compares metadata instead of subscribing to events. That follows the symbolic links which Kubernetes swaps, and works on network file systems.

use std::{
    collections::HashMap,
    os::unix::fs::MetadataExt as _,
    path::Path,
    time::{Duration, Instant},
};

use tickwire_config::{FileRole, MountedFile};

/// How often the files are compared.
pub(super) const INTERVAL: Duration = Duration::from_millis(500);

/// A file that has changed more recently may still be being written.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The mounted files of a node. All methods that look at them block.
#[derive(Debug, Default)]
pub(super) struct FileWatch(HashMap<MountedFile, Watched>);

#[derive(Debug)]
struct Watched {
    /// `None` if the file is missing.
    version: Option<Version>,
    /// Since when this version waits to be read.
    unread_since: Option<Instant>,
    /// Why the file was invalid when it was last read.
    refusal: Option<String>,
}

#[derive(Debug, PartialEq, Eq)]
struct Version {
    inode: u64,
    bytes: u64,
    /// Unlike the time of modification, no program can set it back.
    changed_at: (i64, i64),
}

impl Version {
    fn of(path: &Path) -> Option<Self> {
        let file = path.metadata().ok()?;
        Some(Self { inode: file.ino(), bytes: file.len(), changed_at: (file.ctime(), file.ctime_nsec()) })
    }
}

impl FileWatch {
    /// Watches the files of settings that have just been loaded. Files of other settings keep their state.
    pub(super) fn replace(&mut self, files: Vec<MountedFile>, is_loaded: fn(&MountedFile) -> bool, now: Instant) {
        let mut before: HashMap<_, _> = self.0.extract_if(|file, _| is_loaded(file)).collect();
        for file in files.into_iter().filter(is_loaded) {
            let watched = before.remove(&file).unwrap_or_else(|| Watched {
                version: Version::of(&file.path),
                // The file may have changed while the node was starting. Reading it once more has no effect otherwise.
                unread_since: Some(now),
                refusal: None,
            });
            self.0.insert(file, Watched { refusal: None, ..watched });
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has_refused(&self) -> bool {
        self.0.values().any(|watched| watched.refusal.is_some())
    }

    /// The files that should be read now.
    pub(super) fn settled(&mut self, now: Instant) -> Vec<MountedFile> {
        let mut settled = Vec::new();
        for (file, watched) in &mut self.0 {
            let version = Version::of(&file.path);
            if version != watched.version {
                watched.version = version;
                watched.unread_since = Some(now);
            }
            if watched.unread_since.is_some_and(|since| now.duration_since(since) >= SETTLE_TIME) {
                settled.push(file.clone());
            }
        }
        settled
    }

    /// Whether a settled file has changed again, so that what was read from it must be dropped.
    pub(super) fn has_changed(&self, file: &MountedFile) -> bool {
        self.0[file].version != Version::of(&file.path)
    }

    /// Notes the result of reading a settled file, and returns whether it differs from the last one.
    pub(super) fn record(&mut self, file: &MountedFile, refusal: Option<String>, now: Instant) -> bool {
        let watched = self.0.get_mut(file).expect("settled files are watched");
        // A refused key is tried again, because the cause can be in another file. Instruments are too large for that.
        watched.unread_since = (refusal.is_some() && file.role != FileRole::Instruments).then_some(now);
        std::mem::replace(&mut watched.refusal, refusal) != watched.refusal
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_is_read_once_after_two_seconds_without_a_change() {
        let temporary = tempfile::NamedTempFile::new().unwrap();
        let write = |text| std::fs::write(temporary.path(), text).unwrap();
        let files = [MountedFile { path: temporary.path().into(), role: FileRole::Instruments }];
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut watch = FileWatch::default();
        watch.replace(files.to_vec(), |_| true, start);

        write("half");
        assert_eq!(watch.settled(at(2_000)), []);
        assert_eq!(watch.settled(at(3_999)), []);
        assert_eq!(watch.settled(at(4_000)), files);
        write("half, and the rest");
        assert!(watch.has_changed(&files[0]), "it changed while it was read");

        assert_eq!(watch.settled(at(5_000)), []);
        assert_eq!(watch.settled(at(7_000)), files);
        assert!(watch.record(&files[0], Some("invalid".to_owned()), at(7_000)));
        assert_eq!(watch.settled(at(60_000)), []);
        assert!(watch.has_refused());
    }
}
