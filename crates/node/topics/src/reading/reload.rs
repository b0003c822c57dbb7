//! Authorizes open subscriptions again when the settings are replaced.
//!
//! Nothing here asks which setting has changed. A subscription continues if its reader could open it now, and would get
//! it on the same [`Terms`].

use std::{
    mem::{Discriminant, discriminant},
    num::NonZeroU32,
    sync::Arc,
};

use tickwire_access::{
    permissions::{Action, Actor},
    settings::{ActiveSettings, Route},
};
use tickwire_auth::Principal;
use tickwire_config::ChannelKind;
use tickwire_market::{Symbol, TICKER_PREFIX};

use super::{Catalog, ReadPermit, Subject};

/// One replacement of the settings.
#[derive(Debug, Clone, Copy)]
pub struct Reload<'a> {
    pub catalog: &'a Catalog,
    pub before: &'a ActiveSettings,
    pub now: &'a ActiveSettings,
}

/// The properties of a subscription that cannot change while it is open.
#[derive(Debug, PartialEq, Eq)]
struct Terms<'a> {
    provider: Provider,
    guard: Option<&'a Arc<str>>,
    /// Only the first value tells the reader the delay.
    delay: Option<NonZeroU32>,
}

/// What serves a topic. The readers of one provider must not get the messages of another.
#[derive(Debug, PartialEq, Eq)]
enum Provider {
    /// Only its kind matters, so the rules can be reordered.
    ChannelRule(Discriminant<ChannelKind>),
    /// A list gets the field `delay` only when it opens.
    Watchlist {
        has_delays: bool,
    },
    Other(Route),
}

impl Reload<'_> {
    /// Whether a Phoenix channel continues. It keeps the write permission that it got when it joined, so it must end
    /// if the client loses that.
    pub fn keeps_join(self, client: &Principal, topic: &str) -> bool {
        let client = Actor::Client(client);
        let may_send = |settings: &ActiveSettings| settings.authorize(client, Action::Send, topic).is_ok();

        self.keeps(client, topic, |settings| settings.route_of(topic)) && (!may_send(self.before) || may_send(self.now))
    }

    /// Whether a topic of a stream continues. A copy that stands in for its original ends once that is readable.
    pub(super) fn keeps_permit(self, reader: Actor<'_>, permit: &ReadPermit) -> bool {
        let has_better =
            permit.original().is_some_and(|original| self.catalog.permit(self.now, reader, original).is_ok());
        !has_better && self.keeps(reader, permit.name(), |settings| permit.route_in(settings))
    }

    fn keeps(self, reader: Actor<'_>, name: &str, route_in: impl Fn(&ActiveSettings) -> Option<Route>) -> bool {
        let Some((old_route, route)) = route_in(self.before).zip(route_in(self.now)) else { return false };

        self.catalog.check_permission(self.now, route, reader, name).is_ok()
            && self.terms(self.before, old_route, name) == self.terms(self.now, route, name)
    }

    fn terms<'s>(self, settings: &'s ActiveSettings, route: Route, name: &str) -> Terms<'s> {
        let provider = match route {
            Route::Channel(index) | Route::CoreRoom(index) => {
                Provider::ChannelRule(discriminant(&settings.channels[index].rule.kind))
            }
            Route::Watchlist => Provider::Watchlist { has_delays: settings.has_delays },
            other => Provider::Other(other),
        };

        Terms {
            provider,
            guard: settings.channel_on(route).and_then(|channel| channel.guard.as_ref()),
            delay: self.symbol_in(route, name).and_then(|symbol| settings.delay_of(&symbol)),
        }
    }

    fn symbol_in(self, route: Route, name: &str) -> Option<Symbol> {
        let Route::TopicType(index) = route else { return Symbol::new(name.strip_prefix(TICKER_PREFIX)?).ok() };
        match self.catalog.named[index].resolve(name).ok()? {
            Subject::Symbol(symbol) => Some(symbol),
            Subject::Itself | Subject::AllSymbols | Subject::AllCopies => None,
        }
    }
}
