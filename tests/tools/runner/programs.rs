//! Finds the test programs of the workspace, and builds the selected ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    process::{Command, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;

/// The built test programs, by the first source file of each.
pub(crate) type Executables = BTreeMap<PathBuf, PathBuf>;

/// A program with Rust tests.
#[derive(Debug)]
pub(crate) struct Program {
    pub(crate) package: String,
    /// The name in the table: the integration test's name, or `units`.
    pub(crate) name: String,
    pub(crate) source: PathBuf,
    /// The folder of the package, in which the program runs.
    pub(crate) folder: PathBuf,
    /// The argument of cargo that selects it.
    argument: String,
}

#[derive(Deserialize)]
pub(crate) struct Package {
    pub(crate) name: String,
    manifest_path: PathBuf,
    targets: Vec<Target>,
}

#[derive(Deserialize)]
struct Target {
    name: String,
    kind: Vec<String>,
    src_path: PathBuf,
    test: bool,
}

impl Program {
    fn new(package: &Package, target: &Target) -> Self {
        let kind = target.kind[0].as_str();
        Self {
            package: package.name.clone(),
            name: if kind == "test" { target.name.clone() } else { "units".to_owned() },
            source: target.src_path.clone(),
            folder: package.manifest_path.with_file_name(""),
            argument: if kind == "lib" { "--lib".to_owned() } else { format!("--{kind}={}", target.name) },
        }
    }
}

/// The packages of the workspace.
pub(crate) fn packages() -> Result<Vec<Package>> {
    #[derive(Deserialize)]
    struct Workspace {
        packages: Vec<Package>,
    }
    let json = stdout_of(Command::new("cargo").args(["metadata", "--no-deps", "--format-version=1"]))?;
    Ok(serde_json::from_str::<Workspace>(&json)?.packages)
}

/// All test programs.
pub(crate) fn all() -> Result<Vec<Program>> {
    let packages = packages()?;
    let targets = packages.iter().flat_map(|package| package.targets.iter().map(move |target| (package, target)));
    Ok(targets.filter(|(_, target)| target.test).map(|(package, target)| Program::new(package, target)).collect())
}

/// Builds these programs in one call, so that cargo keeps all cores busy.
pub(crate) fn compile<'a>(programs: impl Iterator<Item = &'a Program>) -> Result<Executables> {
    #[derive(Deserialize)]
    struct Artifact {
        target: Target,
        profile: Profile,
        executable: PathBuf,
    }
    #[derive(Deserialize)]
    struct Profile {
        test: bool,
    }
    let selection: BTreeSet<_> =
        programs.flat_map(|program| [format!("--package={}", program.package), program.argument.clone()]).collect();
    if selection.is_empty() {
        return Ok(Executables::new());
    }
    let features = stdout_of(&mut Command::new("tests/features"))?;
    let mut cargo = Command::new("cargo");
    cargo.args(["test", "--no-run", "--quiet", "--message-format=json-render-diagnostics"]);
    let messages = stdout_of(cargo.args(features.split_whitespace()).args(selection))?;
    let artifacts = messages.lines().filter_map(|line| serde_json::from_str::<Artifact>(line).ok());
    let tests = artifacts.filter(|artifact| artifact.profile.test);
    Ok(tests.map(|artifact| (artifact.target.src_path, artifact.executable)).collect())
}

/// Makes each of these targets once.
pub(crate) fn make<'a>(targets: impl Iterator<Item = &'a String>) -> Result<()> {
    let targets: BTreeSet<_> = targets.collect();
    if targets.is_empty() {
        return Ok(());
    }
    // Two installations at a time would fail on the lock of the package manager.
    let status = Command::new("make").arg("--silent").args(targets).env_remove("MAKEFLAGS").status();
    ensure!(status.context("cannot run make")?.success(), "the suites lack something that make could not provide");
    Ok(())
}

/// The output of a command, if it succeeds. The user sees its errors.
pub(crate) fn stdout_of(command: &mut Command) -> Result<String> {
    let program = command.get_program().display().to_string();
    let output = command.stderr(Stdio::inherit()).output().with_context(|| format!("cannot run {program}"))?;
    ensure!(output.status.success(), "{program} has failed");
    Ok(String::from_utf8(output.stdout)?)
}
