//! Recorded market data. It is not part of this repository: `TICKWIRE_DATA` names its folder.

use std::{env, path::PathBuf};

/// The folder of the recorded data. If it returns `None`, the test must return. The test runner counts the printed line as a skipped test. With
/// `TICKWIRE_REQUIRE_DATA`, missing data is a failure.
///
/// # Panics
/// If the data is required and missing, or `TICKWIRE_DATA` is not a folder.
#[must_use]
pub fn folder(test: &str) -> Option<PathBuf> {
    let Some(folder) = env::var_os("TICKWIRE_DATA").filter(|folder| !folder.is_empty()).map(PathBuf::from) else {
        let required = env::var_os("TICKWIRE_REQUIRE_DATA").is_some_and(|value| !value.is_empty() && value != "0");
        assert!(!required, "{test}: TICKWIRE_REQUIRE_DATA is set, but TICKWIRE_DATA is not");
        println!("skipped: {test}: TICKWIRE_DATA names no folder of recorded data");
        return None;
    };
    assert!(folder.is_dir(), "TICKWIRE_DATA={} is not a folder", folder.display());
    Some(folder)
}
