//! Merges the sources of a configuration, and has the core and the extensions read it.

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
};

use tickwire_auth::files::read_text_file;

use crate::{
    AppTable, Config, ConfigErrors, Entry, Extension, Origin, PROBLEMS_MAX, Problem,
    data_home::DataHome,
    file::{self, parse_file},
    layers::{TreeNode, merge},
    overrides::{from_env, from_set},
    read,
    reader::Reader,
};

/// Enough for 60,000 API keys. A larger file is probably a mistake.
const FILE_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// The sources of a configuration.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// The TOML file, if there is one.
    pub file: Option<PathBuf>,
    /// The environment variables. Names that begin with `TICKWIRE_` are settings. `STATE_DIRECTORY`, `XDG_DATA_HOME`
    /// and `HOME` decide the default data directory, and without them there is no default store.
    pub env: Vec<(String, String)>,
    /// The values of `--set`, in the form `KEY=VALUE`. Later ones override earlier ones.
    pub sets: Vec<String>,
}

/// What the meaning of a configuration depends on, besides its sources.
#[derive(Debug, Clone, Copy, Default)]
pub struct Host<'a> {
    pub extensions: &'a [Extension],
    /// Whether custom code identifies clients.
    pub has_connect_hook: bool,
    /// At a reload, the configuration in force.
    pub running: Option<&'a Config>,
}

impl Host<'_> {
    /// The tables at the top of the file, in the order in which they are printed.
    fn sections(&self) -> Vec<&'static str> {
        let of_extensions = self.extensions.iter().flat_map(|extension| extension.sections);
        read::SECTIONS.iter().chain(of_extensions).copied().collect()
    }
}

/// All sources as one tree, with what was wrong in them.
pub(crate) struct Merged {
    pub(crate) tree: TreeNode,
    problems: Vec<Problem>,
    /// The syntax errors of the file, which are also among the problems.
    syntax: Vec<Problem>,
    warnings: Vec<String>,
}

impl Sources {
    pub(crate) fn merged(self, host: &Host<'_>) -> Merged {
        let mut problems = Vec::new();
        let mut warnings = Vec::new();
        let mut tree = match &self.file {
            Some(path) => read_file(path, &mut problems),
            None => TreeNode::table(Origin::Default),
        };
        let syntax = problems.clone();

        merge(&mut tree, from_env(self.env, &host.sections(), &mut problems, &mut warnings));
        for set in &self.sets {
            if let Some(node) = from_set(set, &mut problems) {
                merge(&mut tree, node);
            }
        }
        Merged { tree, problems, syntax, warnings }
    }
}

impl Config {
    /// Reads all sources.
    ///
    /// # Errors
    /// All errors of all sources. Each one names the key, what was found, what was expected and what to change.
    pub fn load(sources: Sources, extensions: &[Extension]) -> Result<Self, ConfigErrors> {
        Self::load_with_app(sources, &Host { extensions, ..Host::default() }).0
    }

    /// Reads all sources, and also returns the table with the settings of custom code.
    pub fn load_with_app(sources: Sources, host: &Host<'_>) -> (Result<Self, ConfigErrors>, AppTable) {
        let data_home = DataHome::of(&sources.env);
        let mut merged = sources.merged(host);
        let app = AppTable::take(&mut merged.tree);
        (Self::read(merged, &app, host, data_home.as_ref()), app)
    }

    /// Reads the text of one file, without other sources. Error messages call the file `name`.
    ///
    /// # Errors
    /// All errors, like [`load`](Self::load).
    pub fn parse(name: &str, text: &str, extensions: &[Extension]) -> Result<Self, ConfigErrors> {
        let mut problems = Vec::new();
        let mut tree = parse_file(name, text, &mut problems);
        let app = AppTable::take(&mut tree);
        let merged = Merged { tree, syntax: problems.clone(), problems, warnings: Vec::new() };
        Self::read(merged, &app, &Host { extensions, ..Host::default() }, None)
    }

    fn read(
        merged: Merged,
        app: &AppTable,
        host: &Host<'_>,
        data_home: Option<&DataHome>,
    ) -> Result<Self, ConfigErrors> {
        let Merged { tree, mut problems, syntax, warnings } = merged;
        let reader = Reader::default();
        let mut config = reader.root(&tree, |root| read::config(root, warnings, host, data_home));
        let findings = reader.finish();

        problems.extend(findings.problems.into_iter().filter(|problem| !follows_from(&syntax, problem)));
        if !problems.is_empty() {
            return Err(first_problems(problems));
        }

        config.entries = by_table([findings.entries, app.entries()].concat(), &host.sections());
        config.warnings.extend(findings.warnings.iter().map(ToString::to_string));
        config.defects = findings.defects;
        Ok(config)
    }
}

impl Default for Config {
    /// The settings of the core without any source.
    fn default() -> Self {
        Self::load(Sources::default(), &[]).expect("the defaults are valid; a test checks that")
    }
}

/// The default file with its comments, for `tickwire config default`.
pub fn default_text(extensions: &[Extension]) -> String {
    let of_extensions = extensions.iter().map(|extension| extension.default_text);
    Vec::from_iter([include_str!("../default.toml")].into_iter().chain(of_extensions)).join("\n")
}

/// The keys that the readers use for a text, and its problems. Tests compare them with the default file.
pub fn keys_and_problems(text: &str, extensions: &[Extension]) -> (Vec<String>, Vec<Problem>) {
    let mut problems = Vec::new();
    let mut tree = parse_file("default.toml", text, &mut problems);
    AppTable::take(&mut tree);
    let reader = Reader::default();
    reader.root(&tree, |root| read::config(root, Vec::new(), &Host { extensions, ..Host::default() }, None));

    let findings = reader.finish();
    problems.extend(findings.problems);
    (findings.keys, problems)
}

fn first_problems(mut problems: Vec<Problem>) -> ConfigErrors {
    // In the order of the file. The sort is stable, so errors of other sources keep their order.
    problems.sort_by_key(|problem| match problem.origin {
        Origin::File { line, column, .. } => (line, column),
        _ => (usize::MAX, 0),
    });

    if problems.len() > PROBLEMS_MAX {
        problems.truncate(PROBLEMS_MAX);
        let message = format!("only the first {PROBLEMS_MAX} errors are listed; check that this is the right file");
        problems.push(Problem { key: String::new(), origin: Origin::Default, message });
    }
    ConfigErrors(problems)
}

/// Puts the keys of each table together, before those of its nested tables, so that they can be printed as a file.
fn by_table(mut entries: Vec<Entry>, sections: &[&str]) -> Vec<Entry> {
    let mut first_seen = HashMap::new();
    let mut places = HashMap::new();
    for Entry { key, .. } in &entries {
        let section = sections.iter().position(|name| key.split(['.', '[']).next() == Some(name));
        let tables = key.match_indices('.').map(|(end, _)| {
            let next = first_seen.len();
            *first_seen.entry(&key[..end]).or_insert(next)
        });
        places.insert(key.clone(), (section, Vec::from_iter(tables)));
    }

    entries.sort_by_key(|entry| &places[&entry.key]);
    entries
}

/// Whether a problem is only a consequence of a syntax error. A line with a syntax error leaves a partial setting. After an invalid `[section]`
/// line, all keys seem to belong to the previous section. Only the syntax error itself is reported.
fn follows_from(syntax: &[Problem], problem: &Problem) -> bool {
    let line_of = |problem: &Problem| match problem.origin {
        Origin::File { line, .. } => Some(line),
        _ => None,
    };
    let Some(line) = line_of(problem) else { return false };
    let broken_header = |error: &Problem| error.message.contains(file::HEADER_HINT);
    syntax.iter().any(|error| line_of(error).is_some_and(|at| at == line || (at < line && broken_header(error))))
}

fn read_file(path: &Path, problems: &mut Vec<Problem>) -> TreeNode {
    match read_text_file(path, FILE_BYTES_MAX, "a configuration file") {
        Ok(text) => parse_file(&path.display().to_string(), &text, problems),
        Err(error) => {
            problems.push(Problem { key: String::new(), origin: Origin::Default, message: error.into() });
            TreeNode::table(Origin::Default)
        }
    }
}
