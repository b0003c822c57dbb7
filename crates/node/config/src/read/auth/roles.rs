//! `[[auth.role]]`: what a role, group or scope in a token grants.

use std::{collections::HashSet, num::NonZeroU32};

use tickwire_auth::{Role, Roles};

use super::jwt::claim_name;
use crate::{layers::TreeNode, read::edge_key::topics, reader::Section, values::Setting};

pub(super) fn roles(s: &Section<'_>) -> Roles {
    let mut known = HashSet::new();
    let roles = s.sections("role", |entry| {
        let role = role(entry)?;
        if !known.insert((role.claim.clone(), role.name.clone())) {
            entry.problem("name", "is also the name of an earlier role with this claim; merge the two entries");
        }
        Some(role)
    });
    roles.into_iter().flatten().flatten().collect()
}

fn role(s: &Section<'_>) -> Option<Role> {
    let name = s.option_by("name", name, String::to_toml);
    if !s.has("name") {
        s.problem("name", "is missing; write the role, group or scope exactly as your tokens spell it");
    }

    let claim = s.value_by("claim", "roles".to_owned(), claim_name, String::to_toml);
    let entitlements = s.value_by("entitlements", Vec::new(), entitlements, Vec::to_toml);
    let allow = s.value_by("allow", Vec::new(), topics, Vec::to_toml);
    let publish = s.value_by("publish", Vec::new(), topics, Vec::to_toml);
    let sessions = s.optional_limit("sessions", 1, 1_000_000).and_then(NonZeroU32::new);
    Some(Role { claim, name: name?, entitlements, allow, publish, sessions })
}

fn name(node: &TreeNode) -> Result<String, String> {
    match String::read(node)?.trim() {
        "" => Err("is empty; write the role, group or scope exactly as your tokens spell it".to_owned()),
        name if name.contains(['*', '\n']) => Err("is not a single name; give each role its own entry".to_owned()),
        name => Ok(name.to_owned()),
    }
}

fn entitlements(node: &TreeNode) -> Result<Vec<String>, String> {
    let names = Vec::<String>::read(node)?;
    if names.iter().any(|name| name.contains('*')) {
        return Err("contains a pattern; name each entitlement, or write allow = [\"ticker:*\"]".to_owned());
    }
    Ok(names.iter().map(|name| name.trim().to_owned()).collect())
}
