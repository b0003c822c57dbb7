//! What a token grants besides its claim `allow`: the topics of its roles, and the tickers of the groups of instruments
//! that it or its roles are entitled to.

use std::sync::OnceLock;

use hashbrown::HashSet;
use tickwire_auth::Principal;
use tickwire_config::Access;
use tickwire_market::{Instruments, TICKER_PREFIX};
use tickwire_runtime::telemetry;

use super::ActiveSettings;
use crate::topic_names::{ALL_COPIES, ALL_TICKERS};

/// The groups of all instruments. An entitlement grants the tickers of one group.
#[derive(Debug)]
pub(super) struct Groups {
    /// In lower case.
    names: HashSet<String>,
    /// The different groups of the instruments that are not public. They are found at the first use, because that needs
    /// the channel rules.
    protected: OnceLock<HashSet<Box<str>>>,
}

impl Groups {
    pub(super) fn of(instruments: &Instruments) -> Self {
        let groups = instruments.iter().filter_map(|(_, instrument)| instrument.group());
        Self { names: groups.flat_map(names_in).map(str::to_lowercase).collect(), protected: OnceLock::new() }
    }
}

impl ActiveSettings {
    /// The group that grants a symbol. `None` if it has none, or if entitlements are turned off.
    pub(super) fn group_of(&self, symbol: &str) -> Option<&str> {
        self.groups.as_ref().and_then(|_| self.instruments.named(symbol)?.group())
    }

    /// Whether the roles or entitlements of a client let it read a name. Roles count as these settings define them, so
    /// a reload applies to open connections.
    #[inline]
    pub(super) fn is_granted(&self, client: &Principal, name: &str) -> bool {
        client.has_licence() && (self.is_entitled(client, name) || self.is_allowed_by_role(client, name))
    }

    /// The groups to which a client must be entitled to read the rankings. If there are any, the rankings leave out the
    /// instruments that belong to no group.
    pub(super) fn ranked_groups(&self) -> Option<&Groups> {
        self.groups.as_ref().filter(|groups| !groups.names.is_empty())
    }

    fn is_allowed_by_role(&self, client: &Principal, name: &str) -> bool {
        self.auth.roles_of(client).flat_map(|role| &role.allow).any(|pattern| pattern.matches(name))
    }

    fn is_entitled(&self, client: &Principal, name: &str) -> bool {
        if matches!(name, ALL_TICKERS | ALL_COPIES) {
            let has_all = |groups| self.protected(groups).iter().all(|group| self.has_group(client, group));
            return self.ranked_groups().is_some_and(has_all);
        }

        let group = name.strip_prefix(TICKER_PREFIX).and_then(|symbol| self.group_of(symbol));
        group.is_some_and(|group| self.has_group(client, group))
    }

    fn has_group(&self, client: &Principal, group: &str) -> bool {
        let claimed = client.claimed_entitlements().iter().map(|name| &**name);
        let of_roles = self.auth.roles_of(client).flat_map(|role| &role.entitlements).map(String::as_str);
        claimed.chain(of_roles).any(|granted| names_in(group).any(|name| folded(granted).eq(folded(name))))
    }

    fn protected<'g>(&self, groups: &'g Groups) -> &'g HashSet<Box<str>> {
        groups.protected.get_or_init(|| {
            let is_public = |topic: &str| self.channel_of(topic).is_some_and(|it| it.rule.join == Access::Anyone);
            let protected = self.instruments.iter().filter(|(symbol, _)| !is_public(&symbol.ticker_topic()));
            protected.filter_map(|(_, instrument)| instrument.group()).map(Box::from).collect()
        })
    }

    /// Counts and logs the entitlements of a new token that no instrument has. They are probably misspelt.
    pub fn report_unknown_groups(&self, client: &Principal) {
        let Some(groups) = &self.groups else { return };
        for group in client.entitlements().iter().filter(|group| !groups.names.contains(&group.to_lowercase())) {
            let cause = format!("no row of market.instruments has the entitlement {:?}", format!("{group:.80}"));
            telemetry::refused("unknown_entitlement", "an entitlement of a token grants nothing", &cause);
        }
    }
}

/// An instrument can belong to several entitlements, of which any one grants it.
fn names_in(group: &str) -> impl Iterator<Item = &str> {
    group.split([';', ',', '|']).map(str::trim).filter(|name| !name.is_empty())
}

fn folded(name: &str) -> impl Iterator<Item = char> {
    name.chars().flat_map(char::to_lowercase)
}
