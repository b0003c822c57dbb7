//! Builds and runs suites of `tests/suites.toml`, several at a time, for `make test`, `make test-all` and `make check`.
//!
//! The arguments name the suites, and [`Options`] has the variables. The last line says how many tests passed, failed and were skipped.

mod count;
mod job;
mod kind;
mod options;
mod plan;
mod programs;
mod report;
mod table;

use std::{
    env,
    process::ExitCode,
    sync::atomic::{AtomicUsize, Ordering},
    thread,
};

use anyhow::{Context as _, Result};

use self::{
    job::{Job, Outcome},
    options::Options,
    plan::Step,
    programs::Executables,
    table::Table,
};

fn main() -> ExitCode {
    match run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            println!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Whether all tests have passed.
fn run() -> Result<bool> {
    let table = Table::read();
    let options = Options::from_environment()?;
    let words: Vec<_> = env::args().skip(1).collect();
    let programs = programs::all()?;
    let steps = plan::steps(&table, &programs, &words, &options)?;
    let executables = programs::compile(steps.iter().flat_map(|step| step.programs.iter().copied()))?;
    let (alone, together): (Vec<_>, Vec<_>) = steps.iter().partition(|step| step.suite.alone);
    let mut outcomes = run_steps(&table, &together, options.jobs, &executables, &options)?;
    outcomes.extend(run_steps(&table, &alone, 1, &executables, &options)?);
    if words == ["without-tools"] && options.only.is_none() && options.package.is_none() {
        report::other_suites(&table);
    }
    report::summary(&outcomes, &options)
}

/// Builds and installs the `needs` of the steps, and runs up to `jobs` steps at a time.
fn run_steps(
    table: &Table,
    steps: &[&Step<'_>],
    jobs: usize,
    executables: &Executables,
    options: &Options,
) -> Result<Vec<Outcome>> {
    programs::make(steps.iter().flat_map(|step| &step.suite.needs))?;
    let next = AtomicUsize::new(0);
    let work = |slot| {
        let mut outcomes = Vec::new();
        while let Some(step) = steps.get(next.fetch_add(1, Ordering::Relaxed)) {
            report::start(step.suite);
            let outcome = Job::new(step, slot, options).and_then(|job| job.run(table, executables));
            let outcome = outcome.with_context(|| format!("cannot run the suite {}", step.suite.name))?;
            report::end(step.suite, &outcome, options);
            outcomes.push(outcome);
        }
        anyhow::Ok(outcomes)
    };
    thread::scope(|scope| {
        let threads: Vec<_> = (0..jobs).map(|slot| scope.spawn(move || work(slot))).collect();
        let mut outcomes = Vec::new();
        for thread in threads {
            outcomes.extend(thread.join().expect("a job does not panic")?);
        }
        Ok(outcomes)
    })
}
