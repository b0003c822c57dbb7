//! Chooses the suites of a run, and their test programs.

use std::cmp::Reverse;

use anyhow::{Result, bail, ensure};

use crate::{
    options::{Options, package_of},
    programs::Program,
    table::{Group, Suite, Table},
};

/// A suite, or the part of it that belongs to one crate.
#[derive(Debug)]
pub(crate) struct Step<'a> {
    pub(crate) suite: &'a Suite,
    pub(crate) programs: Vec<&'a Program>,
}

/// The steps for these names of suites and groups. The longest come first, so that all jobs end at about the same time.
///
/// The word `related` adds the whole suites that list the chosen crate.
pub(crate) fn steps<'a>(
    table: &'a Table,
    programs: &'a [Program],
    words: &[String],
    options: &Options,
) -> Result<Vec<Step<'a>>> {
    check_words(table, words)?;
    let package = options.package.as_ref();
    let mut steps = Vec::new();
    for suite in &table.suites {
        let lists_crate = suite.crates.iter().any(|name| Some(&package_of(name)) == package);
        let is_related = lists_crate && words.iter().any(|word| word == "related");
        let is_named = words.iter().any(|word| selects(word, suite));
        let is_whole = is_related || package.is_none();
        let of_suite = programs.iter().filter(|program| suite.programs.contains(&program.name));
        let programs: Vec<_> = of_suite.filter(|program| is_whole || Some(&program.package) == package).collect();
        let has_command = is_whole && suite.command.is_some() && (options.only.is_none() || suite.takes_only());
        if (is_named || is_related) && (has_command || !programs.is_empty()) {
            steps.push(Step { suite, programs });
        } else {
            ensure!(!words.contains(&suite.name), "CRATE or ONLY leaves nothing of the suite {}", suite.name);
        }
    }
    if let Some(package) = package {
        ensure!(!steps.is_empty(), "these suites have no tests of {package}; CRATE takes a name such as market");
    }
    steps.sort_by_key(|step| Reverse(step.suite.minutes));
    Ok(steps)
}

fn selects(word: &str, suite: &Suite) -> bool {
    match word {
        "without-tools" => suite.group == Group::WithoutTools,
        "with-tools" => suite.group == Group::WithTools,
        "faults" => suite.group == Group::Faults,
        name => suite.name == name,
    }
}

fn check_words(table: &Table, words: &[String]) -> Result<()> {
    let is_known = |word: &str| word == "related" || table.suites.iter().any(|suite| selects(word, suite));
    if let Some(word) = words.iter().find(|word| !is_known(word)) {
        let names: Vec<_> = table.suites.iter().map(|suite| suite.name.as_str()).collect();
        bail!("there is no suite {word}; expected without-tools, with-tools, faults, or some of: {}", names.join(" "));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The programs of the steps, sorted.
    fn planned(words: &str, options: &Options) -> Result<Vec<String>> {
        let table = Table::read();
        let programs = crate::programs::all()?;
        let words: Vec<_> = words.split(' ').map(str::to_owned).collect();
        let steps = steps(&table, &programs, &words, options)?;
        let programs = steps.iter().flat_map(|step| &step.programs);
        let mut names: Vec<_> = programs.map(|program| format!("{} {}", program.package, program.name)).collect();
        names.sort();
        Ok(names)
    }

    fn of_crate(name: &str) -> Options {
        Options { package: Some(package_of(name)), ..Options::default() }
    }

    #[test]
    fn run_has_only_the_programs_of_its_suites_and_its_crate() {
        assert_eq!(planned("sim", &Options::default()).unwrap(), ["tickwire-sim sim"]);
        assert_eq!(planned("nodes", &of_crate("server")).unwrap(), ["tickwire-server it"]);
        assert_eq!(planned("without-tools", &of_crate("state")).unwrap(), ["tickwire-state units"]);
        let checked = planned("without-tools related", &of_crate("state")).unwrap();
        assert_eq!(checked, ["tickwire-sim sim", "tickwire-state units"]);
    }

    #[test]
    fn selection_of_nothing_is_an_error() {
        let error = |words, options| planned(words, &options).unwrap_err().to_string();
        assert!(error("typo", Options::default()).contains("units crates"));
        assert!(error("without-tools", of_crate("typo")).contains("no tests of tickwire-typo"));
        assert!(error("units image", Options { only: Some("a".to_owned()), ..Options::default() }).contains("ONLY"));
    }
}
