//! What the files of 0.7.0 may contain, and what they must say before they get today's defaults.
//!
//! Every remedy that a message names is also valid in 0.7.0, so that an operator can apply it before the upgrade.

use tickwire_market::TRADES_PREFIX;

use super::channel::Channels;
use crate::{ChannelRule, Config, layers::TreeNode, reader::Section, topic_words::BOOK_PREFIX, values::Setting as _};

pub(crate) const EDITION: &str = "edition";

const STEPS: &str = "see docs/upgrades.md#from-070";

/// A setting that only chose between a former behaviour and today's.
pub(crate) struct Removed {
    key: &'static str,
    /// What applies to everyone, and what those who relied on the former behaviour must do.
    step: &'static str,
}

const REMOVED: [Removed; 5] = [
    Removed {
        key: "auth.additive",
        step: "a login never takes away what is public. To restrict a topic, give its [[channel]] join = \"token\"",
    },
    Removed {
        key: "balance.replaces_max_age",
        step: "limits.max_connection_age spares the sockets that the cluster can rebalance. To close them too, set \
               balance.enabled = false",
    },
    Removed {
        key: "market.exchange_day",
        step: "the figures that a publisher states for the day always count. To have them derived, stop sending them",
    },
    Removed {
        key: "topics.reserved",
        step: "book:SYMBOL always carries the order book. Move your own messages to another prefix",
    },
    Removed {
        key: "trades.topics",
        step: "trades:SYMBOL and the rankings always carry market data. Move your own messages to another prefix",
    },
];

impl Removed {
    pub(crate) fn find(key: &str) -> Option<&'static Self> {
        REMOVED.iter().find(|removed| removed.key == key)
    }

    /// A value that asks for today's behaviour stays valid, because it is what 0.7.0 needs after a rollback.
    pub(crate) fn report(&self, s: &Section<'_>, key: &str, value: &TreeNode) {
        let is_book = |words: Vec<String>| words == ["book"];
        if bool::read(value) == Ok(true) || Vec::read(value).is_ok_and(is_book) {
            s.warn(key, format!("is removed and has no effect, because {}; {STEPS}", self.step));
        } else {
            s.problem(key, format!("is removed, so delete it: {}; {STEPS}", self.step));
        }
    }
}

/// Whether the file says `edition = 2027`. It selects nothing, but shows that 0.7.0 had today's grants too.
pub(super) fn has_edition(root: &Section<'_>) -> bool {
    let read = |node: &TreeNode| {
        if node.is_word("2027") || node.describe() == "2027" {
            return Ok(());
        }
        Err(format!("selects defaults that this version does not have; follow the steps, and remove the line; {STEPS}"))
    };
    root.if_present(EDITION, || root.option_by(EDITION, read, |()| "2027".to_owned())).is_some()
}

/// Refuses a file that would grant more than it did in 0.7.0 without an edition, and does not say that it wants to.
pub(super) fn refuse_new_grants(root: &Section<'_>, channels: &Channels, config: &Config) {
    if !channels.unrequested.is_empty() {
        let rules = channels.unrequested.iter().map(|rule| rule.pattern.to_string()).collect::<Vec<_>>().join(", ");
        root.problem(
            "topics.built_in",
            format!(
                "is missing, and your [[channel]] rules leave out {rules}. To serve these topics too, add rules \
                 for them or set topics.built_in = [\"market\", \"devices\"]. To serve only yours, set \
                 topics.built_in = []"
            ),
        );
    }

    let has_market_prefix = |rule: &&ChannelRule| {
        [BOOK_PREFIX, TRADES_PREFIX].iter().any(|prefix| rule.pattern.to_string().starts_with(prefix))
    };
    if let Some(rule) = channels.rules.iter().find(has_market_prefix) {
        let cure = "they follow the rule of their ticker, and books.join. Remove the rule, or choose another prefix";
        root.problem("channel", format!("has a rule for {}, but these topics carry market data: {cure}", rule.pattern));
    }

    let licence = &config.licence_claims;
    let has_session_limit = config.sessions.limit.is_some()
        || licence.sessions.is_some()
        || licence.roles.iter().any(|role| role.sessions.is_some());
    if has_session_limit && root.peek_within("sessions", "count").is_none() {
        root.problem(
            "sessions.count",
            "is missing, but a session limit needs it. Set it to \"logins\" if all tabs of a login are one session in \
             your licence, or else to \"connections\"",
        );
    }
}
