//! The rules that say who may read a topic.

use tickwire_market::Symbol;

use crate::{
    access::live::{ChannelSetting, Snapshot, rooms_in},
    auth::{AuthError, MissingPermission, Principal},
    config::{Access, ChannelKind, edge::is_listed},
};

pub(super) const FORBIDDEN: AuthError = AuthError::Forbidden(MissingPermission::Join);

/// The one who asks for a topic.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Reader<'a> {
    Client(&'a Principal),
    /// An edge node, by the name of its key.
    Site(&'a str),
    /// A part of this node, or an operator. It may read everything.
    Server,
}

impl Reader<'_> {
    /// Checks the right to a topic of a `[[channel]]` entry.
    pub(crate) fn check_entry(self, live: &Snapshot, entry: &ChannelSetting, topic: &str) -> Result<(), AuthError> {
        match self {
            Self::Client(client) => {
                entry.gate.check_join(client, topic)?;
                // No setting opens the private state of a script.
                let is_private = matches!(entry.rule.kind, ChannelKind::State(_)) && live.fixed.scripts.hides(topic);
                if is_private && !client.is_server() { Err(FORBIDDEN) } else { Ok(()) }
            }
            Self::Site(_) if entry.rule.kind == ChannelKind::Ticker => self.check_name(live, topic),
            Self::Site(site) => {
                let is_room = matches!(entry.rule.kind, ChannelKind::Room { .. } | ChannelKind::Occupancy);
                let is_open = entry.guard.is_none() && entry.rule.join != Access::Nobody;
                let is_named = live
                    .settings
                    .site_keys
                    .get(site)
                    .is_some_and(|key| rooms_in(&key.allow).any(|room| room.matches(topic)));
                if is_room && is_open && is_named { Ok(()) } else { Err(FORBIDDEN) }
            }
            Self::Server => Ok(()),
        }
    }

    /// Checks the right to a topic that has no entry.
    pub(crate) fn check_name(self, live: &Snapshot, topic: &str) -> Result<(), AuthError> {
        let usual = if live.anonymous.read { Access::Anyone } else { Access::Token };
        match self {
            Self::Client(_) if live.is_closed_to_site(topic) => Err(FORBIDDEN),
            Self::Client(client) => client.may_join(topic, live.prefix_of(topic).map_or(usual, |rule| rule.join)),
            Self::Site(site) if live.settings.site_keys.get(site).is_none_or(|key| !is_listed(&key.allow, topic)) => {
                Err(FORBIDDEN)
            }
            Self::Site(_) | Self::Server => Ok(()),
        }
    }

    /// Checks the right to single reads of the quotes, trades and bars of a symbol.
    pub(crate) fn check_symbol(self, live: &Snapshot, symbol: &Symbol) -> Result<(), AuthError> {
        self.check_ticker(live, &symbol.ticker_topic())
    }

    /// The same by the topic of the ticker. Clients can read quotes also on a node that has no entry for tickers.
    pub(crate) fn check_ticker(self, live: &Snapshot, ticker: &str) -> Result<(), AuthError> {
        match (self, live.channel_of(ticker)) {
            (Self::Client(client), Some(entry)) => client.may_join(ticker, entry.rule.join),
            (Self::Client(client), None) => client.may_read().and_then(|()| client.check_limit(ticker)),
            (Self::Site(_), entry) if entry.is_none_or(|entry| entry.rule.kind != ChannelKind::Ticker) => {
                Err(FORBIDDEN)
            }
            (Self::Site(_) | Self::Server, _) => self.check_name(live, ticker),
        }
    }
}
