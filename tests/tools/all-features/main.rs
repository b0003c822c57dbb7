//! A package must have a target. Only the manifest of this one is used.

fn main() {}
