//! The position of each sink in a log. Retention keeps the records that a sink has not sent.

use std::{collections::BTreeMap, io, path::Path};

use parking_lot::Mutex;

use super::Position;

/// The first unsent position of each sink, by its name.
#[derive(Debug)]
pub(crate) struct Unsent(Mutex<BTreeMap<String, Position>>);

impl Unsent {
    /// The log opens before the sinks start. Until then, each cursor keeps the whole log.
    pub(crate) fn of_cursors(directory: &Path) -> io::Result<Self> {
        let mut sinks = BTreeMap::new();
        for entry in std::fs::read_dir(directory)? {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "cursor") {
                sinks.extend(path.file_stem().map(|name| (name.to_string_lossy().into_owned(), 0)));
            }
        }
        Ok(Self(Mutex::new(sinks)))
    }

    /// Only these sinks count from now on. A new one keeps the whole log until it has read its cursor.
    pub(crate) fn set_sinks<'a>(&self, names: impl Iterator<Item = &'a String>) {
        let mut sinks = self.0.lock();
        *sinks = names.map(|name| (name.clone(), sinks.get(name).copied().unwrap_or_default())).collect();
    }

    pub(crate) fn set_position(&self, sink: &str, next: Position) {
        if let Some(position) = self.0.lock().get_mut(sink) {
            *position = next;
        }
    }

    /// The sink that is furthest behind.
    pub(crate) fn slowest(&self) -> Option<(String, Position)> {
        self.0.lock().iter().min_by_key(|(_, next)| **next).map(|(name, next)| (name.clone(), *next))
    }
}
