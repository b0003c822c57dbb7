//! Runs one suite, and writes its output to `target/test-logs`.

use std::{
    collections::BTreeMap,
    env,
    ffi::OsString,
    fs::{self, File},
    io::Write as _,
    ops::Range,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};

use crate::{
    count::Count,
    kind::{self, Kind},
    options::{Options, variable},
    plan::Step,
    programs::{Executables, Program},
    table::Table,
};

/// The ports that tests choose themselves. Each job gets a part, so that it cannot take the port of a node that restarts in another suite.
const PORTS: Range<usize> = 10_100..32_000;

/// The result of a suite.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) suite: String,
    pub(crate) count: Count,
    /// The Rust tests that have run.
    pub(crate) started: Vec<String>,
    /// The tests that belong to another suite.
    pub(crate) left_out: BTreeMap<String, Kind>,
    /// The output of the commands that have failed.
    pub(crate) failures: String,
    pub(crate) log: PathBuf,
    pub(crate) time: Duration,
}

/// A suite that is about to run.
pub(crate) struct Job<'a> {
    step: &'a Step<'a>,
    options: &'a Options,
    variables: Vec<(String, OsString)>,
    /// Not a pipe: a process that outlives a failed test would keep that open.
    log: File,
    outcome: Outcome,
}

impl<'a> Job<'a> {
    /// Jobs that run at the same time have different slots.
    pub(crate) fn new(step: &'a Step<'a>, slot: usize, options: &'a Options) -> Result<Self> {
        // This program is `debug/tickwire-runner` in it.
        let target = env::current_exe()?.ancestors().nth(2).context("the runner is not in a target folder")?.to_owned();
        fs::create_dir_all(target.join("test-logs"))?;
        let path = target.join(format!("test-logs/{}.log", step.suite.name));
        // An earlier run may still write to the old file.
        fs::remove_file(&path).ok();
        let log = File::options().create(true).read(true).append(true).open(&path)?;
        let outcome = Outcome { suite: step.suite.name.clone(), log: path, ..Outcome::default() };
        Ok(Self { step, options, variables: variables(&target, ports(slot, options.jobs))?, log, outcome })
    }

    pub(crate) fn run(mut self, table: &Table, executables: &Executables) -> Result<Outcome> {
        let start = Instant::now();
        for program in &self.step.programs {
            let executable = executables.get(&program.source);
            self.run_program(
                table,
                program,
                executable.with_context(|| format!("{} is not built", program.source.display()))?,
            )?;
        }
        if let Some(command) = &self.step.suite.command {
            self.execute(command, Command::new("bash").args(["-c", command]))?;
        }
        if self.outcome.count == Count::default() && self.options.only.is_none() && self.options.package.is_none() {
            self.outcome.count.failed = 1;
            self.outcome.failures.push_str("the suite has run no test\n");
        }
        self.outcome.time = start.elapsed();
        Ok(self.outcome)
    }

    fn run_program(&mut self, table: &Table, program: &Program, executable: &Path) -> Result<()> {
        let title = format!("{} of {}", program.name, program.package);
        let mut chosen = Vec::new();
        for (test, kind) in kind::tests_of(executable)?.into_iter().filter(|(test, _)| self.options.selects(test)) {
            let id = format!("{title}: {test}");
            if self.step.suite.kinds.contains(&kind) {
                self.outcome.started.push(id);
                chosen.push(test);
            } else {
                ensure!(table.covers(&program.name, kind), "no suite of tests/suites.toml runs {id}");
                self.outcome.left_out.insert(id, kind);
            }
        }
        if chosen.is_empty() {
            return Ok(());
        }
        let mut command = Command::new(executable);
        // Only `--show-output` prints the reasons of skipped tests.
        command.args(["--include-ignored", "--show-output", "--exact"]).args(chosen).current_dir(&program.folder);
        self.execute(&title, &mut command)
    }

    /// Runs a command, and counts the tests in its output.
    fn execute(&mut self, title: &str, command: &mut Command) -> Result<()> {
        let start = self.log.metadata()?.len();
        writeln!(self.log, "== {title}")?;
        command.envs(self.variables.iter().cloned()).stdin(Stdio::null());
        let status = command.stdout(self.log.try_clone()?).stderr(self.log.try_clone()?).status()?;
        let mut output = vec![0; usize::try_from(self.log.metadata()?.len() - start)?];
        self.log.read_exact_at(&mut output, start)?;
        let output = String::from_utf8_lossy(&output);
        let mut count = Count::read(&output, self.options.only.is_some());
        if !status.success() {
            count.failed = count.failed.max(1);
        }
        if count.failed > 0 {
            self.outcome.failures.push_str(&format!("{output}== ended with {status}\n"));
        }
        self.outcome.count += &count;
        Ok(())
    }
}

fn ports(slot: usize, jobs: usize) -> Range<usize> {
    let share = PORTS.len() / jobs;
    let first = PORTS.start + slot * share;
    first..first + share
}

/// The environment of tests.
fn variables(target: &Path, ports: Range<usize>) -> Result<Vec<(String, OsString)>> {
    let binary = variable("TICKWIRE_BIN").map_or_else(|| target.join("debug/tickwire"), PathBuf::from);
    let mut paths = vec![
        ("CARGO_TARGET_DIR", target.to_owned()),
        ("TICKWIRE_BIN", binary),
        ("TICKWIRE_TOOLS", target.join("tools")),
        ("TICKWIRE_CLIENT_TOOLS", target.join("client-tools")),
    ];
    paths.extend(variable("TICKWIRE_DATA").map(|folder| ("TICKWIRE_DATA", folder.into())));
    let mut variables = vec![("TEST_PORTS".to_owned(), format!("{}..{}", ports.start, ports.end).into())];
    // Tests run in the folders of their packages.
    for (name, path) in paths {
        variables.push((name.to_owned(), std::path::absolute(path)?.into()));
    }
    let CargoConfig { env } = toml::from_str(include_str!("../../../.cargo/config.toml"))?;
    let unset = env.into_iter().filter(|(name, _)| variable(name).is_none());
    variables.extend(unset.map(|(name, value)| (name, value.into())));
    Ok(variables)
}

/// The variables that `cargo test` would add to the environment.
#[derive(serde::Deserialize)]
struct CargoConfig {
    env: BTreeMap<String, String>,
}

#[test]
fn jobs_share_no_port() {
    assert_eq!([0, 1, 2].map(|slot| ports(slot, 3)), [10_100..17_400, 17_400..24_700, 24_700..32_000]);
}
