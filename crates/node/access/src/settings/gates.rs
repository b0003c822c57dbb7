//! Finds the [`Gate`] of a name in the settings.

use tickwire_auth::{AuthError, Principal};
use tickwire_config::{Access, ChannelKind, default_access, topic_words::BOOK_PREFIX};
use tickwire_market::{Symbol, TICKER_PREFIX};

use super::{ActiveSettings, ChannelSetting, Route};
use crate::{
    permissions::{Action, Actor, Content, Gate},
    topic_names::{ALL_COPIES, ALL_TICKERS, CUSTOM_STATE_PREFIX},
};

impl ActiveSettings {
    /// Finds the gate of a name and [asks it](Gate::authorize). For the trades, bars and statistics of a symbol, pass
    /// the name of its ticker.
    pub fn authorize(&self, actor: Actor<'_>, action: Action, name: &str) -> Result<(), AuthError> {
        self.authorize_at(self.gate_on(self.route_of(name), name), actor, action, name)
    }

    /// The same for a gate that the caller has already found. It adds what the client's entitlements and roles grant.
    pub fn authorize_at(&self, gate: Gate, actor: Actor<'_>, action: Action, name: &str) -> Result<(), AuthError> {
        let is_granted = matches!(actor, Actor::Client(client) if self.is_granted(client, name));
        Gate { is_granted, ..self.screened(gate) }.authorize(actor, action, name)
    }

    /// The edge node that has the key with this name.
    pub fn edge_node(&self, name: &str) -> Actor<'_> {
        Actor::EdgeNode(self.config.edge_keys.get(name))
    }

    /// The gate of a name whose route is known.
    pub fn gate_on(&self, route: Option<Route>, name: &str) -> Gate {
        match route {
            Some(Route::Channel(index) | Route::CoreRoom(index)) => self.channel_gate(&self.channels[index], name),
            Some(Route::Custom(index)) => Gate::of_custom_channel(&self.custom_channels[index]),
            Some(Route::Operators) => Gate::read_only(Content::Events, Access::Nobody),
            Some(Route::Internal) if name.starts_with(CUSTOM_STATE_PREFIX) => {
                Gate::read_only(Content::State, Access::Nobody)
            }
            // The APIs serve quotes even if no rule offers their topics.
            None if name.starts_with(TICKER_PREFIX) && !self.is_closed_to_edge_node(name) => {
                let own = self.default_join();
                let join = self.upstream_rules.as_ref().map_or(own, |upstream| upstream.narrow(own, name));
                Gate::read_only(Content::Local, join)
            }
            Some(Route::TopicType(_) | Route::Watchlist | Route::Occupancy | Route::Internal | Route::NotAtEdge)
            | None => Gate::CLOSED,
        }
    }

    /// The gate of a name that belongs to a `[[channel]]` rule.
    pub fn channel_gate(&self, channel: &ChannelSetting, name: &str) -> Gate {
        let gate = self.screened(channel.gate);
        let scripts = &self.fixed.authorizer;
        match gate.content {
            Content::MarketData | Content::State if self.is_closed_to_edge_node(name) => Gate::CLOSED,
            // No setting opens the private state of a script.
            Content::State if scripts.hides(name) => Gate { join: Access::Nobody, has_script: true, ..gate },
            Content::State if scripts.trusts(name) => Gate { has_script: true, ..gate },
            _ => gate,
        }
    }

    /// The gate of market data that the permission for a ticker does not include, such as `book:IBM`.
    pub fn topic_type_gate(&self, name: &str) -> Gate {
        if self.is_closed_to_edge_node(name) {
            return Gate::CLOSED;
        }

        let is_public = |symbol| {
            let ticker = [TICKER_PREFIX, symbol].concat();
            self.gate_on(self.route_of(&ticker), &ticker).join == Access::Anyone
        };
        let join = match name.strip_prefix(BOOK_PREFIX) {
            Some(symbol) if is_public(symbol) => self.books_join,
            // The permission for a ticker does not include its order book.
            Some(_) => Access::Token,
            None => self.default_join(),
        };
        Gate::read_only(Content::MarketData, join)
    }

    /// Whether a symbol may appear in a ranking. Everyone who may read all live tickers sees the same ranking, so it
    /// leaves out symbols with a stricter channel rule. `of_copies` asks about the ranking of delayed copies.
    pub fn is_for_readers_of_all(&self, symbol: &Symbol, of_copies: bool) -> bool {
        let join = |topic: &str| self.channel_of(topic).map(|setting| setting.rule.join);
        let own = join(&symbol.ticker_topic());
        let is_like_all = || {
            own == join(if of_copies { ALL_COPIES } else { ALL_TICKERS })
                && (self.ranked_groups().is_none() || self.group_of(symbol.as_str()).is_some())
        };

        self.delays.is_copy(symbol) == of_copies && (own == Some(Access::Anyone) || is_like_all())
    }

    /// Checks that a client may list and search the symbols that it may read.
    pub fn may_list(&self, client: &Principal) -> Result<(), AuthError> {
        let is_public = |it: &ChannelSetting| it.rule.kind == ChannelKind::Ticker && it.rule.join == Access::Anyone;
        if self.channels.iter().any(is_public) { Ok(()) } else { client.may_read() }
    }

    /// Whether a client may read a symbol. Lists ask this, because a symbol that they leave out must not be counted or
    /// logged as a refusal.
    pub fn is_readable(&self, client: &Principal, symbol: &str) -> bool {
        self.authorize(Actor::Client(client), Action::Read, &[TICKER_PREFIX, symbol].concat()).is_ok()
    }

    /// The same, except for a delayed copy whose original the client may read. Lists and searches show only the
    /// original then.
    pub fn is_listed_for(&self, client: &Principal, symbol: &Symbol) -> bool {
        self.is_readable(client, symbol.as_str())
            && !self.delays.original_of(symbol).is_some_and(|original| self.is_readable(client, original))
    }

    /// A connect hook can refuse any client, so with one, no topic counts as public.
    fn screened(&self, gate: Gate) -> Gate {
        Gate { is_screened: gate.is_screened || self.fixed.has_connect_hook, ..gate }
    }

    fn default_join(&self) -> Access {
        default_access(self.anonymous).0
    }
}
