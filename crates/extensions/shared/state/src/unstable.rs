//! Items that only the crates of Tickwire use. They may change in any release.
