//! The settings of `[[feed]]` entries of the kind `websocket`, and the files that they name.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use tickwire_market::{
    Symbol,
    feed::unstable::{Profile, Venue, VenueError},
};

#[derive(Debug, Clone)]
pub(crate) struct VenueSettings {
    pub(super) name: String,
    /// The name of a built-in profile, or a path.
    pub(super) profile: String,
    pub(super) url: Option<String>,
    /// If empty, the profile's symbols are used.
    pub(super) symbols: BTreeMap<String, Symbol>,
    pub(super) secret_files: BTreeMap<String, PathBuf>,
    pub(super) silence: Duration,
    pub(super) mute_after: Duration,
    pub(super) books: bool,
}

impl VenueSettings {
    pub(super) fn has_same_account(&self, other: &Self) -> bool {
        self.profile == other.profile && self.url == other.url && self.secret_files == other.secret_files
    }

    /// Reads the profile and the secrets. An error has the key to change, and the problem.
    pub(super) fn load(&self) -> Result<Venue, (&'static str, String)> {
        let profile = Profile::load(&self.profile).map_err(|error| ("profile", error.to_string()))?;
        let profile = profile.with_books(self.books).map_err(|error| ("books", error.to_string()))?;
        let venue = Venue::new(profile, self.url.as_deref(), self.symbols.clone(), &self.secret_files);
        let mut venue = venue.map_err(|error| match error {
            VenueError::Url(problem) => ("url", problem),
            VenueError::Symbols(problem) => ("symbols", problem),
            VenueError::Secrets(problem) => ("secret_files", problem),
        })?;
        venue.silence = self.silence;
        venue.mute_after = self.mute_after;
        Ok(venue)
    }
}
