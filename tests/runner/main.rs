//! Runs suites of `tests/suites.toml`, one after the other, for `make test`, `make test-all` and `make check`.
//!
//! The last line says how many tests passed, failed and were skipped.
#![expect(clippy::print_stdout, reason = "it prints a report")]

mod count;
mod table;

use std::{
    env,
    io::Read as _,
    path::PathBuf,
    process::{Command, ExitCode, Stdio},
    time::Instant,
};

use anyhow::{Context as _, Result, bail, ensure};

use self::{
    count::Count,
    table::{Suite, Table},
};

fn main() -> Result<ExitCode> {
    let table = Table::read();
    let words: Vec<_> = env::args().skip(1).collect();
    let (chosen, left_out) = choose(&table, &words)?;
    let mut total = Count::default();
    for suite in chosen {
        total += run(suite)?;
    }
    if words == ["without-tools"] {
        print_left_out(&table, &left_out);
    }
    println!("{total}");
    Ok(if total.failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The suites that one of the words selects, and the others.
fn choose<'a>(table: &'a Table, words: &[String]) -> Result<(Vec<&'a Suite>, Vec<&'a Suite>)> {
    let selects = |word: &str, suite: &Suite| match word {
        "without-tools" => suite.tools.is_empty(),
        "with-tools" => !suite.tools.is_empty(),
        word => suite.name == word || suite.crates.iter().any(|name| word.strip_prefix("crate=") == Some(name)),
    };
    let is_known = |word: &str| word.starts_with("crate=") || table.suites.iter().any(|suite| selects(word, suite));
    if let Some(word) = words.iter().find(|word| !is_known(word)) {
        let names: Vec<_> = table.suites.iter().map(|suite| suite.name.as_str()).collect();
        bail!("there is no suite {word}; expected without-tools, with-tools, or some of: {}", names.join(" "));
    }
    Ok(table.suites.iter().partition(|suite| words.iter().any(|word| selects(word, suite))))
}

/// Runs a suite and prints its result. Its output is printed only if it fails.
fn run(suite: &Suite) -> Result<Count> {
    if let Some(target) = &suite.build {
        let status = Command::new("make").args(["--silent", target]).status().context("cannot run make")?;
        ensure!(status.success(), "make {target} has failed");
    }
    println!("running {}: {} (up to {} min)", suite.name, suite.about, suite.minutes);
    let start = Instant::now();
    let (succeeded, output) = execute(&suite.command).with_context(|| format!("cannot run {}", suite.name))?;
    let seconds = start.elapsed().as_secs();
    let mut count = Count::read(&output);
    if !succeeded || count == Count::default() {
        count.failed = count.failed.max(1);
    }
    if count.failed > 0 {
        println!("{}", failures(&output));
    }
    for reason in count::skips(&output) {
        println!("  skipped: {reason}");
        count.failed += u64::from(is_required(reason));
    }
    let slow = if seconds > suite.minutes * 60 { ", longer than tests/suites.toml allows" } else { "" };
    println!("  {count}, in {seconds} s{slow}");
    Ok(count)
}

/// Whether the command has succeeded, and all that it has printed.
fn execute(command: &str) -> Result<(bool, String)> {
    let target = target_folder()?;
    // A process that outlives a failed test would keep a pipe open.
    let log = tempfile::NamedTempFile::new()?;
    let mut bash = Command::new("bash");
    bash.args(["-c", command])
        .stdin(Stdio::null())
        .stdout(log.as_file().try_clone()?)
        .stderr(log.as_file().try_clone()?);
    bash.env("RUST_TESTS", rust_tests()?)
        .env("CARGO_TARGET_DIR", &target)
        .env("TICKWIRE_BIN", target.join("debug/tickwire"));
    bash.env("TICKWIRE_TOOLS", target.join("tools")).env("TICKWIRE_CLIENT_TOOLS", target.join("client-tools"));
    let succeeded = bash.status()?.success();
    let mut output = Vec::new();
    log.reopen()?.read_to_end(&mut output)?;
    Ok((succeeded, String::from_utf8_lossy(&output).into_owned()))
}

/// Skipped tests print their reason, which cargo shows only with `--show-output`. The commands in the table add that.
fn rust_tests() -> Result<String> {
    let features = Command::new("tests/features").output().context("cannot run tests/features")?;
    ensure!(features.status.success(), "tests/features has failed");
    Ok(format!("cargo test --workspace {} --no-fail-fast --quiet", String::from_utf8(features.stdout)?.trim()))
}

/// This program is `debug/tickwire-runner` in it.
fn target_folder() -> Result<PathBuf> {
    Ok(env::current_exe()?.ancestors().nth(2).context("the runner is not in a target folder")?.to_owned())
}

/// The output without the parts in which cargo repeats what passing tests have printed.
fn failures(output: &str) -> String {
    let mut is_success = false;
    let is_shown = |line: &&str| {
        is_success = *line == "successes:" || (is_success && *line != "failures:" && !line.starts_with("test result:"));
        !is_success
    };
    output.lines().filter(is_shown).collect::<Vec<_>>().join("\n")
}

/// Whether a test must not be skipped for this reason. Where the recorded data is required, only tests that need root or the servers of
/// `make bench-peers` may be.
fn is_required(reason: &str) -> bool {
    let is_strict = env::var_os("TICKWIRE_REQUIRE_DATA").is_some_and(|value| !value.is_empty() && value != "0");
    is_strict && !reason.contains("deploy/install-peers") && !reason.contains("only root")
}

fn print_left_out(table: &Table, suites: &[&Suite]) {
    println!("\nLeft out, because they need other programs. `make test-all` installs these, and runs all suites:");
    for suite in suites {
        println!("  {:<12}{}", suite.name, suite.about);
    }
    println!("Left out, because they take long:");
    for run in &table.long_runs {
        println!("  {:<22}{}", run.command, run.about);
    }
    println!();
}

#[test]
fn suites_with_and_without_tools_are_all_suites_once() {
    let table = Table::read();
    let names = |suites: Vec<&Suite>| suites.into_iter().map(|suite| suite.name.clone()).collect::<Vec<_>>();
    let (_, left_out) = choose(&table, &["without-tools".to_owned()]).unwrap();
    let (with_tools, _) = choose(&table, &["with-tools".to_owned()]).unwrap();
    assert_eq!(names(left_out), names(with_tools));
    assert_eq!(names(choose(&table, &["crate=state".to_owned()]).unwrap().0), ["sim"]);
    assert!(choose(&table, &["typo".to_owned()]).unwrap_err().to_string().contains("units crates"));
}
