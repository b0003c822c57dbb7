//! Chooses between the two versions of market data: the live original, and its delayed copy.
//!
//! Each version has its own name and is authorized by it. So a choice never grants more than asking for that name.

use std::sync::Arc;

use tickwire_access::{
    permissions::{Action, Actor},
    settings::ActiveSettings,
    topic_names::OF_COPIES,
};
use tickwire_auth::{AuthError, Principal};
use tickwire_config::topic_words::BOOK_PREFIX;
use tickwire_market::Symbol;

use super::{Catalog, ReadError, ReadPermit, Subject, error::copy_hint};

/// The option with which a client asks for [`Version::Best`], in all protocols.
pub const ALLOW_DELAYED: &str = "allow_delayed";

/// The version that a reader wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    /// Exactly what it has named.
    Named,
    /// The same, or the delayed copy if it may read only that.
    Best,
}

/// A client may not read a symbol.
#[derive(Debug, thiserror::Error)]
#[error("{cause}{}", copy_hint(.copy.as_ref().map(Symbol::as_str)))]
pub struct SymbolRefusal {
    pub cause: AuthError,
    /// The delayed copy, if the client may read that.
    pub copy: Option<Symbol>,
}

impl Version {
    pub fn of_option(allows_delayed: bool) -> Self {
        if allows_delayed { Self::Best } else { Self::Named }
    }

    /// Reads the option as text.
    pub fn parse(text: &str) -> Option<Self> {
        match text.to_ascii_lowercase().as_str() {
            "true" | "1" => Some(Self::Best),
            "false" | "0" => Some(Self::Named),
            _ => None,
        }
    }

    /// The symbol for a single read, which needs no channel rule.
    pub fn symbol(
        self,
        settings: &ActiveSettings,
        client: &Principal,
        symbol: Symbol,
    ) -> Result<Symbol, SymbolRefusal> {
        let Err(cause) = settings.authorize(Actor::Client(client), Action::Read, &symbol.ticker_topic()) else {
            return Ok(symbol);
        };

        let copy = settings.delays.copy_of(symbol.as_str()).filter(|copy| settings.is_readable(client, copy.as_str()));
        self.instead(copy).map_err(|copy| SymbolRefusal { cause, copy })
    }

    /// After a refusal of the original, a readable copy is either the result or a part of the refusal.
    fn instead<T>(self, copy: Option<T>) -> Result<T, Option<T>> {
        match (self, copy) {
            (Self::Best, Some(copy)) => Ok(copy),
            (_, copy) => Err(copy),
        }
    }
}

impl Catalog {
    /// Like [`permit`](Self::permit), for a client that can be offered a copy.
    pub fn permit_version(
        &self,
        settings: &ActiveSettings,
        client: &Principal,
        name: &str,
        version: Version,
    ) -> Result<ReadPermit, ReadError> {
        self.permit(settings, Actor::Client(client), name).or_else(|refusal| {
            let copy = self.permit_copy(settings, client, name);
            version.instead(copy).map_err(|copy| refusal.naming(copy.as_ref()))
        })
    }

    /// The delayed version of a topic, if there is one and the client may read it.
    pub fn permit_copy(&self, settings: &ActiveSettings, client: &Principal, name: &str) -> Option<ReadPermit> {
        if settings.delays.is_empty() {
            return None;
        }

        let topic_type =
            settings.route_of(name).map_or(Some(&self.entries.tickers), |it| self.topic_type_of(settings, it))?;
        let copy = match topic_type.resolve(name).ok()? {
            // Order books have no copies.
            Subject::Symbol(symbol) if !name.starts_with(BOOK_PREFIX) => {
                let copy = settings.delays.copy_of(symbol.as_str())?;
                name.replacen(&format!(":{symbol}"), &format!(":{copy}"), 1)
            }
            Subject::AllSymbols => [name, OF_COPIES].concat(),
            Subject::Symbol(_) | Subject::AllCopies | Subject::Itself => return None,
        };

        // A channel rule can make the name of the copy a room, which is no substitute.
        let permit = self.permit(settings, Actor::Client(client), &copy).ok()?;
        Arc::ptr_eq(permit.topic_type(), topic_type).then(|| permit.in_place_of(name))
    }
}
