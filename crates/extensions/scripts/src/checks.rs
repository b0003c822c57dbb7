//! Checks a script against the settings of a node and against the other scripts.

use std::sync::Arc;

use tickwire_access::{permissions::Action, settings::ActiveSettings};
use tickwire_config::{Access, ChannelKind, PublishMode};
use tickwire_logic::{Compiled, Hook, Manifest, Share, find_cycle};

use super::{runner::Scripts, states::topic_of};

/// The codes of errors that other nodes can send.
pub(super) const CODES: [&str; 4] = ["invalid_script", "unsafe_state", "logic_unsupported", "logic_unavailable"];

/// Why a script cannot be used, or its versions cannot be changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct LogicError {
    /// A stable code of `docs/codes.md`.
    pub code: &'static str,
    pub message: String,
}

impl LogicError {
    pub fn new(code: &'static str, message: impl Into<String>) -> Self {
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
pub(super) fn check_states(settings: &ActiveSettings, script: &Compiled) -> Result<(), LogicError> {
    let manifest = script.manifest();
    for state in &manifest.states {
        let topic = topic_of(state);
        let is_private = manifest.private.contains(state);
        let rule = settings
            .channel_of(&topic)
            .map(|setting| &setting.rule)
            .filter(|rule| matches!(rule.kind, ChannelKind::State(_)));
        let cause = match rule {
            None => "no [[channel]] of the kind \"state\" matches it",
            Some(rule) if rule.write != Access::Nobody => "clients may change it",
            Some(rule) if is_private && rule.join != Access::Nobody => "it is private, and clients may read it",
            Some(_) if settings.config.auth.publish == PublishMode::Open => {
                let message = format!(
                    "{} uses {topic}, but auth.publish = \"open\" lets everybody change states; set it to \"key\"",
                    script.label()
                );
                return Err(LogicError::new("unsafe_state", message));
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
        return Err(LogicError::new("unsafe_state", message));
    }
    Ok(())
}

/// The settings that name a script as a guard.
#[derive(Debug, Clone, Copy)]
pub(super) struct Duties {
    pub(super) rights: bool,
    pub(super) topics: bool,
}

impl Duties {
    pub(super) fn of(settings: &ActiveSettings, name: &str) -> Self {
        Self {
            rights: settings.rights_script.as_deref() == Some(name),
            topics: settings.channels.iter().any(|setting| setting.guard.as_deref() == Some(name)),
        }
    }
}

/// Refuses a version that lacks a guard which the settings name. Returns warnings about hooks and effects that the settings do not serve.
pub(super) fn check_guards(
    settings: &ActiveSettings,
    name: &str,
    script: &Compiled,
) -> Result<Vec<String>, LogicError> {
    let manifest = script.manifest();
    if manifest.is_for_edge && script.changes_states() {
        let message =
            format!("{}: edge nodes cannot change states; remove edge = true, or the changes", script.label());
        return Err(LogicError::new("invalid_script", message));
    }
    let duties = Duties::of(settings, name);
    let mut warnings = Vec::new();
    if (duties.rights || duties.topics) && !manifest.is_for_edge && !settings.extra.site_keys.is_empty() {
        warnings
            .push("the script has no edge = true, so edge locations refuse the clients that it would check".to_owned());
    }
    warnings.extend(sites_without_states(settings, manifest));
    let has_topic_hooks = [Hook::Join, Hook::Message, Hook::Leave].into_iter().any(|hook| manifest.has(hook));
    for (is_named, has_hook, setting, hooks) in [
        (duties.rights, manifest.has(Hook::Rights), "[auth]", "the hook rights"),
        (duties.topics, has_topic_hooks, "a [[channel]]", "the hooks join, message and leave"),
    ] {
        match (is_named, has_hook) {
            (true, false) => {
                let message =
                    format!("{}: {setting} has logic = {name:?}, but the script lacks {hooks}", script.label());
                return Err(LogicError::new("invalid_script", message));
            }
            (false, true) => warnings.push(format!("nothing calls {hooks} until {setting} has logic = {name:?}")),
            _ => {}
        }
    }
    if duties.topics && manifest.has(Hook::Join) && settings.config.has_mqtt() {
        warnings.push("devices cannot wait for the hook join, so they are refused the rooms of this script".to_owned());
    }
    let is_open = |kind: &ChannelKind, join| *kind == ChannelKind::Ticker && join == Access::Anyone;
    if duties.rights && settings.channels.iter().any(|setting| is_open(&setting.rule.kind, setting.rule.join)) {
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
        settings
            .channels
            .iter()
            .any(|it| matches!(it.rule.kind, ChannelKind::Topic { .. }) && may_match(it.rule.pattern.to_string()))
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

/// A warning for each state of a script that some sites may not read. They cannot start the script.
pub(super) fn sites_without_states(settings: &ActiveSettings, manifest: &Manifest) -> Vec<String> {
    let warning = |state: &String| {
        let topic = topic_of(state);
        let sites = settings.extra.site_keys.keys().map(String::as_str);
        let sites: Vec<_> = sites
            .filter(|site| settings.authorize(settings.site(site), Action::ReadForCode, &topic).is_err())
            .collect();
        (!sites.is_empty()).then(|| {
            format!(
                "add {topic} to allow in the keys of these edge locations, or they cannot run the script, and refuse the clients that it would check: {}",
                sites.join(", ")
            )
        })
    };
    manifest.states.iter().filter(|_| manifest.is_for_edge).filter_map(warning).collect()
}

/// Refuses computed symbols that another script computes too, or that depend on themselves through other scripts. With a share, the current
/// version stays, and can be part of a cycle too.
pub(super) fn check_derived(scripts: &Scripts, name: &str, script: &Compiled, share: Share) -> Result<(), LogicError> {
    let invalid = |cause: String| LogicError::new("invalid_script", format!("{}: {cause}", script.label()));
    let all = scripts.all();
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
    let current = all.get(name).filter(|_| share < Share::ALL).and_then(|own| own.running().current.clone());
    let manifests: Vec<&Manifest> =
        others.iter().chain(&current).map(|other| other.manifest()).chain([script.manifest()]).collect();
    find_cycle(manifests).map_or(Ok(()), |cycle| Err(invalid(cycle)))
}
