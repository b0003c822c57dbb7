//! Checks the names of the functions that the guard counts or leaves out. Callgrind ignores an unknown name, which would
//! falsify a count without notice.

use std::{path::Path, process::Command};

use anyhow::{Context as _, Result, ensure};

use crate::{
    callgrind::{ALLOCATIONS, PERIODIC, WAKE_UP},
    market::LEFT_OUT,
};

/// Fails if one of these functions was renamed or inlined.
pub(crate) fn check(binary: &Path) -> Result<()> {
    let output = Command::new("nm").args(["--demangle", "--no-sort"]).arg(binary).output();
    let output = output.context("cannot start nm, which is a part of binutils")?;
    ensure!(output.status.success(), "nm failed: {}", String::from_utf8_lossy(&output.stderr));
    let symbols = String::from_utf8_lossy(&output.stdout);
    for name in LEFT_OUT.into_iter().chain(PERIODIC).chain(ALLOCATIONS).chain([WAKE_UP]) {
        ensure!(has_function(&symbols, name), "no function {name}; update the name, or add #[inline(never)]");
    }
    Ok(())
}

fn has_function(symbols: &str, name: &str) -> bool {
    symbols.contains(&format!(" {name}\n"))
}

#[test]
fn only_a_whole_name_is_found() {
    let symbols = "0010 T market::sweep\n0020 t market::run::{closure#0}\n";
    let found = ["market::sweep", "market::run", "sweep"].map(|name| has_function(symbols, name));
    assert_eq!(found, [true, false, false]);
}
