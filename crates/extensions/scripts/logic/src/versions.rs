//! The versions of one script, and which of them run.
//!
//! [`Versions`] is one record of a shared state. A node changes it with a condition on its position, and repeats that
//! after a conflict.

use std::{fmt, str::FromStr, time::Duration};

use ring::digest::{Context, SHA256, digest};
use serde::{Deserialize, Serialize};
use tickwire_faults::mutated;

/// How many versions of a script are kept.
const KEPT: usize = 20;

/// For this long after a change of version, failures can roll it back.
const WATCH: Duration = Duration::from_mins(10);

tickwire_faults::mutations! {
    /// A deliberate bug in the rule of versions. The simulator must find each of them.
    LogicMutation:

    /// An automatic rollback applies although the versions have changed since the failures were counted.
    LateRollbackApplies,
    /// The failures of a version that was restored are counted too.
    RestoredVersionWatched,
    /// A version that runs can be among the oldest ones that are removed.
    RunningVersionRemoved,
}

/// The first eight hexadecimal digits of the SHA-256 of a file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct VersionId(String);

impl VersionId {
    /// The version of a file.
    #[must_use]
    pub fn of(file: &[u8]) -> Self {
        Self(format!("{:08x}", first_word(digest(&SHA256, file).as_ref())))
    }

    /// The version that an operator has typed, also as `words@3F2A9C1E` or as the whole hash.
    #[must_use]
    pub fn typed(text: &str) -> Self {
        Self(text.trim().rsplit('@').next().unwrap_or_default().to_ascii_lowercase().chars().take(8).collect())
    }
}

impl fmt::Display for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn first_word(digest: &[u8]) -> u32 {
    u32::from_be_bytes(*digest.first_chunk().expect("a digest has 32 bytes"))
}

/// A percentage of all users, symbols or devices, stored in hundredths of a percent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Percentage(u16);

impl Percentage {
    /// Everybody.
    pub const ALL: Self = Self(10_000);

    /// Whether a user, symbol or device is selected. All nodes agree on this, and raising the percentage keeps the
    /// selected ones.
    #[must_use]
    pub fn includes(self, script: &str, subject: &str) -> bool {
        let mut hash = Context::new(&SHA256);
        [script, "/", subject].iter().for_each(|part| hash.update(part.as_bytes()));
        first_word(hash.finish().as_ref()) % u32::from(Self::ALL.0) < u32::from(self.0)
    }

    /// The value from 0 to 100.
    #[must_use]
    pub fn percent(self) -> f64 {
        f64::from(self.0) / 100.0
    }
}

impl FromStr for Percentage {
    type Err = String;

    /// Reads `5%`, `0,5 %` or `5`. A fraction without `%` could mean two things.
    fn from_str(text: &str) -> Result<Self, String> {
        let number = text.trim().trim_end_matches('%').trim_end().replace(',', ".");
        let percent = number.parse::<f64>().ok().filter(|percent| (0.01..=100.0).contains(percent));
        match percent {
            Some(percent) if percent <= 1.0 && !text.contains('%') => {
                Err(format!("{text:?} can be {percent}% or {}%; write the percent sign", percent * 100.0))
            }
            #[expect(clippy::cast_possible_truncation, reason = "the range is checked")]
            Some(percent) => Ok(Self((percent * 100.0).round() as u16)),
            None => Err(format!("{text:?} is not a share from 0.01% to 100%")),
        }
    }
}

/// The versions of a script. Stores have it as JSON, so new fields need a default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versions {
    /// Rises with each change. It is at least the time of the change in microseconds, so it also rises after a removal.
    pub revision: i64,
    /// The version for all subjects that the canary does not handle.
    pub current: Option<VersionId>,
    /// A version that runs for a percentage of the subjects.
    #[serde(rename = "trial")]
    pub canary: Option<(VersionId, Percentage)>,
    /// The versions that `current` has replaced, the newest one last.
    earlier: Vec<VersionId>,
    /// The versions whose files are kept, the newest last.
    pub kept: Vec<KeptVersion>,
    /// The version that failures can roll back, and until when.
    watched: Option<(VersionId, i64)>,
}

/// A version whose file is kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptVersion {
    /// Its name.
    pub id: VersionId,
    /// The time of its last push, in microseconds since the Unix epoch.
    pub pushed_us: i64,
    /// The name of the API key.
    pub pushed_by: String,
    /// The error that caused its automatic rollback.
    #[serde(rename = "withdrawn")]
    pub rolled_back: Option<String>,
}

/// A change of the versions.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum VersionChange {
    /// Adds a version, and runs it. Below 100 %, it becomes the canary.
    Push { id: VersionId, percentage: Percentage, by: String },
    /// Runs a version that is kept.
    Use { id: VersionId, percentage: Percentage },
    /// Ends the canary, or else restores the previous version.
    Back,
    /// The same as an automatic rollback, after failures that a node has counted at this revision.
    AutomaticRollback { revision: i64, error: String },
}

/// Why a change is not possible.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VersionError {
    /// The version is not among the kept ones.
    #[error("there is no version {0}; `tickwire logic list` shows the versions")]
    Unknown(VersionId),
    /// Nothing is left to return to.
    #[error("there is no earlier version; `tickwire logic use` runs any of the kept ones")]
    NoEarlier,
    /// Another node or an operator was faster.
    #[error("the versions have changed in the meantime")]
    Outdated,
}

impl Versions {
    /// The versions after a change.
    ///
    /// # Errors
    /// If the change is not possible.
    pub fn changed(&self, change: &VersionChange, now_us: i64) -> Result<Self, VersionError> {
        let mut next = Self { revision: now_us.max(self.revision + 1), ..self.clone() };
        match change {
            VersionChange::Push { id, percentage, by } => {
                next.kept.retain(|kept| kept.id != *id);
                next.kept.push(KeptVersion {
                    id: id.clone(),
                    pushed_us: now_us,
                    pushed_by: by.clone(),
                    rolled_back: None,
                });
                next.start(id, *percentage, now_us)?;
                next.remove_oldest();
            }
            VersionChange::Use { id, percentage } => next.start(id, *percentage, now_us)?,
            VersionChange::Back => drop(next.go_back()?),
            VersionChange::AutomaticRollback { revision, error } => {
                if *revision != self.revision && !mutated(LogicMutation::LateRollbackApplies) {
                    return Err(VersionError::Outdated);
                }
                let id = next.go_back()?;
                next.kept
                    .iter_mut()
                    .filter(|kept| kept.id == id)
                    .for_each(|kept| kept.rolled_back = Some(error.clone()));
            }
        }
        Ok(next)
    }

    /// The versions that run, with their percentages.
    pub fn running(&self) -> impl Iterator<Item = (&VersionId, Percentage)> {
        let of_canary = self.canary.as_ref().map_or(0, |(_, percentage)| percentage.0);
        let current = self.current.iter().map(move |id| (id, Percentage(Percentage::ALL.0.saturating_sub(of_canary))));
        current.chain(self.canary.iter().map(|(id, percentage)| (id, *percentage)))
    }

    /// Until when failures can roll a version back, in microseconds since the Unix epoch.
    #[must_use]
    pub fn watched_until(&self, id: &VersionId) -> Option<i64> {
        self.watched.as_ref().filter(|(watched, _)| watched == id).map(|(_, until)| *until)
    }

    fn start(&mut self, id: &VersionId, percentage: Percentage, now_us: i64) -> Result<(), VersionError> {
        let kept = self.kept.iter_mut().find(|kept| kept.id == *id).ok_or_else(|| VersionError::Unknown(id.clone()))?;
        kept.rolled_back = None;
        self.canary = None;
        if self.current.as_ref() == Some(id) {
            // The version is unchanged, so its period for an automatic rollback does not start again.
            self.watched.take_if(|(watched, _)| watched != id);
            return Ok(());
        }
        if percentage < Percentage::ALL {
            self.canary = Some((id.clone(), percentage));
        } else {
            self.earlier.retain(|earlier| earlier != id);
            self.earlier.extend(self.current.replace(id.clone()));
        }
        let until = now_us.saturating_add(WATCH.as_secs().cast_signed() * 1_000_000);
        self.watched = (self.canary.is_some() || !self.earlier.is_empty()).then(|| (id.clone(), until));
        Ok(())
    }

    /// Returns the version that has ended.
    fn go_back(&mut self) -> Result<VersionId, VersionError> {
        let ended = match self.canary.take() {
            Some((id, _)) => id,
            None => {
                let earlier = self.earlier.pop().ok_or(VersionError::NoEarlier)?;
                self.current.replace(earlier).ok_or(VersionError::NoEarlier)?
            }
        };
        // The restored version is not watched. Otherwise a fault outside the script would roll back one version after
        // the other.
        let until = self.watched.take().filter(|_| mutated(LogicMutation::RestoredVersionWatched));
        self.watched = self.current.clone().zip(until.map(|(_, until)| until));
        Ok(ended)
    }

    fn remove_oldest(&mut self) {
        let is_needed = |id| self.current.as_ref() == Some(id) || self.earlier.last() == Some(id);
        let is_removable = |kept| !is_needed(kept) || mutated(LogicMutation::RunningVersionRemoved);
        let oldest = self.kept.iter().map(|kept| &kept.id).position(is_removable);
        if let Some(oldest) = oldest.filter(|_| self.kept.len() > KEPT) {
            let removed = self.kept.remove(oldest);
            self.earlier.retain(|earlier| *earlier != removed.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u8) -> VersionId {
        VersionId::of(&[number])
    }

    fn pushed(versions: &Versions, number: u8, percentage: &str) -> Versions {
        let push =
            VersionChange::Push { id: id(number), percentage: percentage.parse().unwrap(), by: "ops".to_owned() };
        versions.changed(&push, 0).unwrap()
    }

    #[test]
    fn back_ends_the_canary_and_then_walks_through_the_earlier_versions() {
        let versions = pushed(&pushed(&pushed(&Versions::default(), 1, "100%"), 2, "100%"), 3, "5%");
        assert_eq!(versions.running().collect::<Vec<_>>(), [(&id(2), Percentage(9_500)), (&id(3), Percentage(500))]);
        let versions = versions.changed(&VersionChange::Back, 0).unwrap();
        assert_eq!(versions.running().collect::<Vec<_>>(), [(&id(2), Percentage::ALL)]);
        let versions = versions.changed(&VersionChange::Back, 0).unwrap();
        assert_eq!(versions.current, Some(id(1)));
        assert_eq!(versions.changed(&VersionChange::Back, 0), Err(VersionError::NoEarlier));
    }

    #[test]
    fn stored_record_keeps_its_field_names() {
        let stored = serde_json::json!({
            "revision": 7,
            "current": "aaaaaaaa",
            "trial": ["bbbbbbbb", 500],
            "earlier": [],
            "kept": [{"id": "cccccccc", "pushed_us": 1, "pushed_by": "ops", "withdrawn": "it fails"}],
            "watched": null,
        });
        let versions: Versions = serde_json::from_value(stored.clone()).unwrap();
        assert_eq!(serde_json::json!(versions), stored);
    }

    #[test]
    fn last_twenty_versions_can_be_used() {
        let versions = (1..=25).fold(Versions::default(), |versions, number| pushed(&versions, number, "100%"));
        let used = |number| versions.changed(&VersionChange::Use { id: id(number), percentage: Percentage::ALL }, 0);
        assert_eq!(used(6).unwrap().current, Some(id(6)));
        assert_eq!(used(5), Err(VersionError::Unknown(id(5))));
    }

    #[test]
    fn version_is_watched_for_ten_minutes_if_it_has_one_before_it() {
        let first = pushed(&Versions::default(), 1, "100%");
        assert_eq!(first.watched_until(&id(1)), None);
        let second = pushed(&first, 2, "100%");
        assert_eq!((second.watched_until(&id(1)), second.watched_until(&id(2))), (None, Some(600_000_000)));
    }

    #[test]
    fn percentage_selects_its_part_of_the_users() {
        let users = |percentage: Percentage| {
            (0..10_000).filter(move |user| percentage.includes("words", &format!("user-{user}")))
        };
        assert!((440..560).contains(&users(Percentage(500)).count()));
        assert!(users(Percentage(500)).all(|user| Percentage(2_000).includes("words", &format!("user-{user}"))));
        for (text, percentage) in [("5%", 500), ("5", 500), ("0,5 %", 50), ("100%", 10_000)] {
            assert_eq!(text.parse(), Ok(Percentage(percentage)));
        }
        assert!(["0.05", "1", "0%", "101%", "half"].iter().all(|text| text.parse::<Percentage>().is_err()));
    }
}
