//! The releases that store data.

use std::{
    env,
    path::{Path, PathBuf},
};

use tickwire_tests::{
    cluster::{Cluster, Plan},
    versions,
};

use super::{signs, summaries};

#[derive(Debug)]
pub(super) struct Release {
    pub(super) name: String,
}

impl Release {
    /// This release and the later ones in `tests/compat/versions.toml`, oldest first.
    pub(super) fn since(first: &str) -> Vec<Self> {
        let names = versions::names().into_iter().skip_while(|name| name != first);
        let releases: Vec<_> = names.map(|name| Self { name }).collect();
        assert!(!releases.is_empty(), "versions.toml does not list {first}");
        releases
    }

    pub(super) fn with_store() -> Vec<Self> {
        Self::since("0.3.0")
    }

    pub(super) fn is_at_least(&self, first: &str) -> bool {
        Self::since(first).iter().any(|release| release.name == self.name)
    }

    /// Starts nodes of this release, or of this version on its data, with the market settings that the data needs.
    pub(super) async fn start(&self, mut plan: Plan) -> Cluster {
        if self.is_at_least("0.7.0") {
            plan = plan.with(&["edition=2027", signs::SETTING, summaries::FIELDS, summaries::WITHOUT_BARS]);
        }
        Cluster::start(plan).await
    }

    /// Whether this run keeps the data that the release writes.
    pub(super) fn is_being_saved(&self) -> bool {
        env::var("TICKWIRE_STORED_WRITE").is_ok_and(|name| name == self.name)
    }

    /// The folder of a part of its data in the repository.
    pub(super) fn saved(&self, part: &str) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("compat/stored").join(&self.name).join(part)
    }
}
