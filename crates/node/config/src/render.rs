//! Formats the effective settings as TOML, with the source of each value, or as JSON.

use std::fmt::Write as _;

use serde_json::{Value as Json, json};

use super::{Config, Entry, problem::Origin};

impl Config {
    /// The effective settings as a valid TOML file. A comment names the source of each value. Unset keys are commented out. So are secrets, which
    /// are masked and must be filled in before the file is used.
    pub fn to_toml(&self) -> String {
        let mut out = String::new();
        let mut current = "";
        for Entry { key, value, origin, .. } in &self.entries {
            let (section, name) = key.rsplit_once('.').unwrap_or(("", key));
            if current != section {
                let gap = if out.is_empty() { "" } else { "\n" };
                let _ = writeln!(out, "{gap}{}", header(section));
                current = section;
            }
            let line = match value {
                // Commented out, so that nobody uses `***` as a secret.
                Some(value) if value == MASK => format!("# {name} = {value}"),
                Some(value) => format!("{name} = {value}"),
                None => format!("# {name} is not set"),
            };
            let _ = writeln!(out, "{line:<40} # {origin}");
        }
        out
    }

    /// The effective settings as a JSON list of `{key, value, source}`. Secrets are masked. The value of an unset key is `null`.
    pub fn to_json(&self) -> Json {
        let entry = |Entry { key, value, origin, .. }: &Entry| {
            let mut entry = json!({"key": key, "value": value.as_deref().map(json_of), "source": source_of(origin)});
            match origin {
                Origin::File { file, line, column } => {
                    entry["file"] = json!(file.as_ref());
                    entry["line"] = json!(line);
                    entry["column"] = json!(column);
                }
                Origin::Env(name) => entry["variable"] = json!(name.as_ref()),
                Origin::Default | Origin::Set => {}
            }
            entry
        };
        Json::Array(self.entries.iter().map(entry).collect())
    }
}

pub(super) const MASK: &str = "\"***\"";

/// The header of a section: `[feed.tls]` for the table `feed[0].tls`, and `[[channel.keys]]` for the entry `channel[0].keys[1]`.
fn header(section: &str) -> String {
    let name: String = section.split('[').map(|part| part.split_once(']').map_or(part, |(_, rest)| rest)).collect();
    if section.ends_with(']') { format!("[[{name}]]") } else { format!("[{name}]") }
}

fn source_of(origin: &Origin) -> &'static str {
    match origin {
        Origin::Default => "default",
        Origin::File { .. } => "file",
        Origin::Env(_) => "environment",
        Origin::Set => "set",
    }
}

/// Converts a TOML value to JSON.
fn json_of(toml: &str) -> Json {
    let value = toml::de::ValueDeserializer::parse(toml).ok();
    value.and_then(|value| serde::Deserialize::deserialize(value).ok()).unwrap_or_else(|| Json::String(toml.to_owned()))
}
