//! Checks a script against the settings of a node and against the other scripts.

use std::sync::Arc;

use tickwire_access::{permissions::Action, settings::ActiveSettings};
use tickwire_config::{Access, ChannelKind, PublishMode};
use tickwire_logic::{Compiled, Hook, Manifest, Percentage, find_cycle};

use super::{runner::Runner, states::topic_of};

/// The error codes with which another node can refuse a script.
pub(super) const CODES: [&str; 4] = ["invalid_script", "unsafe_state", "logic_unsupported", "logic_unavailable"];

/// Why a script cannot be used, or its versions cannot be changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ScriptError {
    /// A stable code of `docs/codes.md`.
    pub(crate) code: &'static str,
    pub(crate) message: String,
}

impl ScriptError {
    pub(crate) fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    pub(super) fn not_at_edge() -> Self {
        Self::new("not_at_edge", "an edge node gets its scripts from the core cluster; change them there")
    }

    pub(super) fn no_script(name: &str) -> Self {
        Self::new("no_such_script", format!("there is no script {name:?}; `tickwire logic list` shows the scripts"))
    }
}

/// Refuses a script whose states clients could change, or read if they are private.
pub(super) fn check_states(settings: &ActiveSettings, script: &Compiled) -> Result<(), ScriptError> {
    let manifest = script.manifest();
    for state in &manifest.states {
        let topic = topic_of(state);
        let is_private = manifest.private.contains(state);
        let rule =
            settings.channel_of(&topic).map(|setting| &setting.rule).filter(|rule| rule.kind == ChannelKind::State);
        let cause = match rule {
            None => "no [[channel]] of the kind \"state\" matches it",
            Some(rule) if rule.write != Access::Nobody => "clients may change it",
            Some(rule) if is_private && rule.join != Access::Nobody => "it is private, and clients may read it",
            Some(_) if settings.config.auth.publish == PublishMode::Open => {
                let message = format!(
                    "{} uses {topic}, but auth.publish = \"open\" lets everybody change states; set it to \"key\"",
                    script.label()
                );
                return Err(ScriptError::new("unsafe_state", message));
            }
            Some(_) => continue,
        };

        let join = if is_private { "\njoin = \"nobody\"" } else { "" };
        let message = format!(
            "{} uses {topic}, but {cause}. Add this rule before the other [[channel]] rules of each node, and reload the nodes. If it is the \
             first one, add the built-in rules too, which `tickwire config print` shows\n\n\
             [[channel]]\npattern = {:?}\nkind = \"state\"\nwrite = \"nobody\"{join}",
            script.label(),
            topic.as_str(),
        );
        return Err(ScriptError::new("unsafe_state", message));
    }
    Ok(())
}

/// Where the settings use a script as a guard.
#[derive(Debug, Clone, Copy)]
pub(super) struct GuardUses {
    pub(super) rights: bool,
    pub(super) topics: bool,
}

impl GuardUses {
    pub(super) fn of(settings: &ActiveSettings, name: &str) -> Self {
        Self {
            rights: settings.permissions_script.as_deref() == Some(name),
            topics: settings.channels.iter().any(|setting| setting.guard.as_deref() == Some(name)),
        }
    }
}

/// Refuses a version that lacks a hook which the settings rely on. Returns warnings about hooks and effects that cannot
/// work with these settings.
pub(super) fn check_guards(
    settings: &ActiveSettings,
    name: &str,
    script: &Compiled,
) -> Result<Vec<String>, ScriptError> {
    let manifest = script.manifest();
    if manifest.is_for_edge && script.changes_states() {
        let message =
            format!("{}: edge nodes cannot change states; remove edge = true, or the changes", script.label());
        return Err(ScriptError::new("invalid_script", message));
    }

    let uses = GuardUses::of(settings, name);
    let mut warnings = Vec::new();
    if (uses.rights || uses.topics) && !manifest.is_for_edge && !settings.config.edge_keys.is_empty() {
        warnings
            .push("the script has no edge = true, so edge locations refuse the clients that it would check".to_owned());
    }
    warnings.extend(edge_locations_without_states(settings, manifest));

    let has_topic_hooks = [Hook::Join, Hook::Message, Hook::Leave].into_iter().any(|hook| manifest.has(hook));
    for (is_named, has_hook, setting, hooks) in [
        (uses.rights, manifest.has(Hook::Rights), "[auth]", "the hook rights"),
        (uses.topics, has_topic_hooks, "a [[channel]]", "the hooks join, message and leave"),
    ] {
        match (is_named, has_hook) {
            (true, false) => {
                let message =
                    format!("{}: {setting} has logic = {name:?}, but the script lacks {hooks}", script.label());
                return Err(ScriptError::new("invalid_script", message));
            }
            (false, true) => warnings.push(format!("nothing calls {hooks} until {setting} has logic = {name:?}")),
            _ => {}
        }
    }

    if uses.topics && manifest.has(Hook::Join) && settings.config.has_mqtt {
        warnings.push("devices cannot wait for the hook join, so they are refused the rooms of this script".to_owned());
    }
    let is_open = |kind: &ChannelKind, join| *kind == ChannelKind::Ticker && join == Access::Anyone;
    if uses.rights && settings.channels.iter().any(|setting| is_open(&setting.rule.kind, setting.rule.join)) {
        warnings.push(
            "clients without a token are not checked, and may read tickers; set join = \"token\" in their [[channel]]"
                .to_owned(),
        );
    }
    if script.may_miss_large_numbers() {
        warnings.push(
            "whole numbers beyond 2^53 arrive as decimals, so type() and tonumber() do not take them for numbers; add \
             large_numbers = \"float\" to the script, or \"decimal\" to keep this"
                .to_owned(),
        );
    }

    let serves = |prefix: &str| {
        let may_match =
            |pattern: String| pattern.starts_with(prefix) || prefix.starts_with(pattern.trim_end_matches('*'));
        settings.channels.iter().any(|it| it.rule.kind == ChannelKind::Topic && may_match(it.rule.pattern.to_string()))
    };
    for (is_used, prefix) in
        [(script.mentions("send"), "user:"), (script.mentions("command") || manifest.has(Hook::Device), "device:")]
    {
        if is_used && !serves(prefix) {
            warnings.push(format!(
                "the script needs this channel rule:\n[[channel]]\npattern = \"{prefix}*\"\nkind = \"topic\"\njoin = \"token\""
            ));
        }
    }
    Ok(warnings)
}

/// A warning for each state of a script that some edge locations may not read, because they cannot start the script
/// then.
pub(super) fn edge_locations_without_states(settings: &ActiveSettings, manifest: &Manifest) -> Vec<String> {
    let warning = |state: &String| {
        let topic = topic_of(state);
        let locations = settings.config.edge_keys.keys().map(String::as_str);
        let locations: Vec<_> = locations
            .filter(|location| settings.authorize(settings.edge_node(location), Action::ReadForCode, &topic).is_err())
            .collect();
        (!locations.is_empty()).then(|| {
            format!(
                "add {topic} to allow in the keys of these edge locations, or they cannot run the script, and refuse the clients that it would check: {}",
                locations.join(", ")
            )
        })
    };
    manifest.states.iter().filter(|_| manifest.is_for_edge).filter_map(warning).collect()
}

/// Refuses computed symbols that another script defines too, or that depend on themselves through other scripts. Beside
/// a canary, the current version keeps running, so it can be part of a cycle too.
pub(super) fn check_computed_symbols(
    runner: &Runner,
    name: &str,
    script: &Compiled,
    percentage: Percentage,
) -> Result<(), ScriptError> {
    let invalid = |cause: String| ScriptError::new("invalid_script", format!("{}: {cause}", script.label()));
    let all = runner.all();
    let others = all.values().filter(|other| *other.name != *name);
    let others: Vec<_> =
        others.flat_map(|other| other.running().versions().map(Arc::clone).collect::<Vec<_>>()).collect();
    for other in &others {
        if let Some(symbol) =
            script.manifest().derive.keys().find(|symbol| other.manifest().derive.contains_key(*symbol))
        {
            return Err(invalid(format!("{} computes {symbol} already", other.compiled.label())));
        }
    }

    let current = all.get(name).filter(|_| percentage < Percentage::ALL).and_then(|own| own.running().current.clone());
    let manifests: Vec<&Manifest> =
        others.iter().chain(&current).map(|other| other.manifest()).chain([script.manifest()]).collect();
    find_cycle(manifests).map_or(Ok(()), |cycle| Err(invalid(cycle)))
}
