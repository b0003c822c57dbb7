//! The settings that a running node keeps until it is restarted.
//!
//! The readers mark these settings with `until_restart`, and [`Entry::needs_restart`](super::Entry::needs_restart) shows the mark.

use super::{Config, LimitsConfig};

impl Config {
    /// Replaces all settings that need a restart by those of the running node.
    ///
    /// Every field of a configuration is named here, so that a new one cannot be forgotten.
    pub fn keep_until_restart(&mut self, running: &Self) {
        let Self {
            node,
            listen,
            cluster,
            limits,
            presence,
            market,
            delivery,
            mqtt,
            store,
            data_directory,
            bars,
            runtime,
            log,
            otel,
            auth: _,
            drain: _,
            demo: _,
            examples: _,
            sockets: _,
            channels: _,
            feeds: _,
            warnings: _,
            defects: _,
            entries: _,
        } = running;
        let LimitsConfig { joins_per_second, outbox_bytes, header_timeout, keep_alive_timeout, .. } = limits;
        self.node.clone_from(node);
        self.listen.clone_from(listen);
        let expect = self.cluster.expect.or(cluster.expect);
        self.cluster.clone_from(cluster);
        self.cluster.expect = expect;
        self.presence.clone_from(presence);
        self.market.clone_from(market);
        self.delivery.clone_from(delivery);
        self.mqtt.clone_from(mqtt);
        self.store.clone_from(store);
        self.data_directory.clone_from(data_directory);
        self.bars.clone_from(bars);
        self.runtime.clone_from(runtime);
        self.otel.clone_from(otel);
        self.log.format = log.format;
        self.limits.joins_per_second = *joins_per_second;
        self.limits.outbox_bytes = *outbox_bytes;
        self.limits.header_timeout = *header_timeout;
        self.limits.keep_alive_timeout = *keep_alive_timeout;
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{super::Sources, *};

    fn config(sets: &[&str]) -> Config {
        let sets = sets.iter().map(|set| (*set).to_owned()).collect();
        Config::load(Sources { sets, ..Sources::default() }).unwrap()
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
            "limits.joins_per_second=7",
            "limits.outbox_bytes=7MiB",
            "limits.header_timeout=7s",
            "limits.keep_alive_timeout=7s",
        ];
        let running = config(&[]);
        let mut new = config(&changes);
        for change in changes {
            let key = change.split('=').next().unwrap();
            assert!(new.entries.iter().any(|entry| entry.key == key && entry.needs_restart), "{key}");
        }
        new.keep_until_restart(&running);
        new.entries.clone_from(&running.entries);
        assert_eq!(format!("{new:?}"), format!("{running:?}"));
    }
}
