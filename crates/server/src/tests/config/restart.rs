//! The settings that a running node keeps until it is restarted.

use std::path::Path;

use super::*;

fn config(sets: &[&str]) -> Config {
    let sets = sets.iter().map(|set| (*set).to_owned()).collect();
    Config::load(Sources { sets, ..Sources::default() }, EXTENSIONS).unwrap()
}

/// The keys and sections that `docs/configuration.md` lists in a column of its table, counted from 1.
fn documented_keys(column: usize) -> Vec<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/configuration.md");
    let page = std::fs::read_to_string(path).unwrap();
    let table = page.lines().skip_while(|line| *line != "| changes with SIGHUP | needs a restart |").skip(2);
    let keys_of = |row: &str| -> Vec<String> {
        let cell = row.split('|').nth(column).unwrap_or_default().trim();
        let mut names = cell.split('`').skip(1).step_by(2).map(|name| name.trim_matches(['[', ']']));
        // "in `[limits]`: …" lists keys of one section.
        match cell.strip_prefix("in ").and_then(|_| names.next()) {
            Some(section) => names.map(|key| format!("{section}.{key}")).collect(),
            None => names.map(str::to_owned).collect(),
        }
    };
    table.take_while(|line| line.starts_with('|')).flat_map(keys_of).collect()
}

#[test]
fn settings_that_need_restart_match_documentation() {
    let reloaded = documented_keys(1);
    let documented = documented_keys(2);
    assert!(documented.len() > 5, "the table was not found: {documented:?}");
    for entry in config(&["feed=[{kind=\"simulated\"}]"]).entries {
        let is_documented = documented
            .iter()
            .any(|name| entry.key.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('.')));
        assert_eq!(entry.needs_restart, is_documented && !reloaded.contains(&entry.key), "{}", entry.key);
    }
}

#[test]
fn expected_nodes_change_at_once_but_stay_if_removed() {
    let running = config(&["cluster.expect=3"]);
    for (mut new, expected, needs_restart) in [(config(&["cluster.expect=2"]), 2, false), (config(&[]), 3, true)] {
        new.keep_until_restart(&running);
        assert_eq!(new.cluster.expect, Some(expected));
        let entry = new.entries.iter().find(|entry| entry.key == "cluster.expect").unwrap();
        assert_eq!(entry.needs_restart, needs_restart);
    }
}

#[test]
fn running_node_keeps_settings_that_need_restart() {
    let changes = [
        "node.zone=b",
        "listen.http=127.0.0.1:2",
        "cluster.name=other",
        "presence.vacated_after=7s",
        "market.ring=7",
        "market.conflate_after=7ms",
        "mqtt.filters=7",
        "store.load_timeout=7s",
        "bars.keep_1s=7d",
        "runtime.compute_threads=7",
        "log.format=json",
        "limits.rooms=7",
        "market.attract_max=7",
        "books.levels=7",
        "logic.wait=7s",
        "runtime.app_threads=7",
        "tick_log.path=ticks",
        "sessions.path=sessions",
        "limits.joins_per_second=7",
        "limits.outbox_bytes=7MiB",
        "limits.header_timeout=7s",
        "limits.keep_alive_timeout=7s",
    ];
    let running = config(&[]);
    let sources = Sources { sets: changes.map(str::to_owned).into(), ..Sources::default() };
    let host = Host { extensions: EXTENSIONS, running: Some(&running), ..Host::default() };
    let mut new = Config::load_with_app(sources, &host).0.unwrap();
    for change in changes {
        let key = change.split('=').next().unwrap();
        assert!(new.entries.iter().any(|entry| entry.key == key && entry.needs_restart), "{key}");
    }
    new.keep_until_restart(&running);
    new.entries.clone_from(&running.entries);
    assert_eq!(format!("{new:?}"), format!("{running:?}"));
}
