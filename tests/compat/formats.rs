//! The formats of stored data. tests/compat/formats.md names a commit that wrote each.

use std::process::Command;

use crate::{markdown, sources};

/// The file of each back end that says which formats it writes.
const BACK_ENDS: [(&str, &str); 3] = [
    ("embedded", "crates/core/store/src/embedded/versions.rs"),
    ("postgres", "crates/core/store/src/postgres/table.rs"),
    ("redis", "crates/core/store/src/redis/session.rs"),
];

/// The highest number in the constants like `FormatVersions { format: 1, …`.
fn written(source: &str) -> u32 {
    let numbers =
        source.split("FormatVersions { format: ").skip(1).filter_map(|rest| rest.split(',').next()?.parse().ok());
    numbers.max().expect("the back end names its format")
}

/// The output of git, or `None` if it fails.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("-C").arg(sources::root()).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
}

fn has_history() -> bool {
    git(&["rev-parse", "--is-shallow-repository"]).is_some_and(|answer| answer.trim() == "false")
}

#[test]
fn documented_commits_wrote_the_formats() {
    let page = sources::read("tests/compat/formats.md");
    let rows = markdown::rows(&page);
    let text = |row: &markdown::Row<'_>, column| row.cell(column).unwrap_or_default().trim_matches('`').to_owned();
    let has_history = has_history();
    for (kind, file) in BACK_ENDS {
        let documented: Vec<_> = rows.iter().filter(|row| text(row, "`store.kind`") == kind).collect();
        let formats: Vec<u32> = documented.iter().map(|row| text(row, "format").parse().unwrap()).collect();
        let newest = written(&sources::read(file));
        assert_eq!(formats, (1..=newest).collect::<Vec<_>>(), "formats.md must list the formats of {kind}");
        for (row, format) in documented.iter().zip(formats).filter(|_| has_history) {
            let commit = text(row, "commit");
            // The constant may have been in another file of the back end.
            let files = format!("crates/*store/src/{kind}*");
            let source = git(&["grep", "-h", "-A1", "const [A-Z]*: FormatVersions", &commit, "--", &files]);
            let source = source.unwrap_or_else(|| panic!("there is no commit {commit} with a format of {kind}"));
            assert_eq!(written(&source), format, "{kind}: commit {commit} wrote another format");
        }
    }
}

#[test]
fn each_format_of_the_tick_log_has_a_commit_and_a_fixture() {
    let page = sources::read("tests/compat/formats.md");
    let rows = markdown::rows(&page);
    for format in 1..=tickwire_store::segments::FORMAT {
        let row = rows.iter().find(|row| row.cell("tick log format") == Some(format.to_string().as_str()));
        let commit = row.and_then(|row| row.cell("commit")).expect("tests/compat/formats.md lists the format");
        let constant = format!("pub const FORMAT: u16 = {format};");
        let search = ["grep", "-F", &constant, commit.trim_matches('`'), "--", "crates/*store/src/segments*"];
        assert!(!has_history() || git(&search).is_some(), "commit {commit} did not write format {format}");
        assert!(sources::root().join(format!("tests/compat/tick_log/format-{format}/head")).exists());
    }
}
