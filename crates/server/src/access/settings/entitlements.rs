//! Entitlements: a token names groups of instruments, and may read their tickers as if its claim `allow` listed them.

use hashbrown::HashSet;
use tickwire_market::{TICKER_PREFIX, unstable::Instruments};

use super::ActiveSettings;
use crate::{auth::Principal, runtime::telemetry};

/// The names of all groups, in lower case.
pub(super) fn groups_of(instruments: &Instruments) -> HashSet<String> {
    instruments
        .iter()
        .filter_map(|(_, instrument)| instrument.group())
        .flat_map(names_in)
        .map(str::to_lowercase)
        .collect()
}

impl ActiveSettings {
    /// The group that grants a symbol. `None` if it has none, or if entitlements are turned off.
    pub(crate) fn group_of(&self, symbol: &str) -> Option<&str> {
        self.groups.as_ref().and_then(|_| self.instruments.named(symbol)?.group())
    }

    /// Whether a name is the ticker of an instrument in one of the client's groups.
    #[inline]
    pub(super) fn is_entitled(&self, client: &Principal, name: &str) -> bool {
        let granted = client.entitlements();
        let group = || self.group_of(name.strip_prefix(TICKER_PREFIX)?);
        !granted.is_empty()
            && group()
                .is_some_and(|group| names_in(group).any(|name| granted.iter().any(|it| folded(it).eq(folded(name)))))
    }

    /// Counts and logs the entitlements of a new token that no instrument has. They are probably misspelt.
    pub(crate) fn report_unknown_groups(&self, client: &Principal) {
        let Some(groups) = &self.groups else { return };
        for group in client.entitlements().iter().filter(|group| !groups.contains(&group.to_lowercase())) {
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
