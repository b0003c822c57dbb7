//! Finds the topic type of a topic, and gives readers their permits.

use std::sync::Arc;

use serde_json::json;
use tickwire_access::{
    permissions::{Action, Actor, Gate},
    settings::{ActiveSettings, Route, TopicTypePattern},
    topic_names::{ALL_COPIES, ALL_TICKERS, CUSTOM_STATE_PREFIX, DEVICE_PREFIX, INTERNAL_PREFIX},
};
use tickwire_auth::Principal;
use tickwire_config::{ChannelKind, topic_words::BOOK_PREFIX};
use tickwire_market::{Answer, Market, Symbol, TICKER_PREFIX};
use tickwire_pubsub::Topic;

use super::{
    Form, Interrupt, OpenRequest, Opened, Opening, ReadError, ReadParams, Subject, TopicType, error::shown,
    topic_type::with_members, wait_for, with_delay,
};

/// All topic types of a node.
#[derive(Debug)]
pub struct Catalog {
    pub market: Market,
    pub entries: ChannelTopicTypes,
    /// The topic types that have [patterns](Topic type::patterns) of their own.
    pub named: Vec<Arc<dyn TopicType>>,
}

/// The topic types that serve the kinds of channel rules (`[[channel]]`).
#[derive(Debug)]
pub struct ChannelTopicTypes {
    pub tickers: Arc<dyn TopicType>,
    pub states: Arc<dyn TopicType>,
    pub rooms: Arc<dyn TopicType>,
    /// The rooms of operators. Unlike other rooms, they do not reach from an edge node to the core cluster.
    pub events: Arc<dyn TopicType>,
    pub occupancy: Arc<dyn TopicType>,
    pub messages: Arc<dyn TopicType>,
}

/// The proof that a reader may read a topic. Only the [`Catalog`] creates one. If the topic has a guard
/// script, that must still be asked.
#[derive(Debug, Clone)]
pub struct ReadPermit {
    topic_type: Arc<dyn TopicType>,
    name: Topic,
    alias: Option<Topic>,
    /// The topic that the reader has asked for, if it gets this delayed copy instead.
    original: Option<Topic>,
    symbol: Option<Symbol>,
}

impl Catalog {
    /// The names of all topic types, for the table of routes.
    pub fn patterns(&self) -> Vec<TopicTypePattern> {
        let of_topic_type = |(topic_type, served): (usize, &Arc<dyn TopicType>)| {
            served.patterns().into_iter().map(move |(pattern, precedence)| TopicTypePattern {
                pattern,
                precedence,
                topic_type,
            })
        };
        self.named.iter().enumerate().flat_map(of_topic_type).collect()
    }

    /// # Errors
    /// If there is no such topic, or the reader may not read it.
    pub fn permit(&self, settings: &ActiveSettings, reader: Actor<'_>, name: &str) -> Result<ReadPermit, ReadError> {
        let route = settings.route_of(name).ok_or_else(|| ReadError::unmatched(name))?;
        self.permit_on(settings, route, reader, name)
    }

    /// The same for a protocol that knows the route.
    pub fn permit_on(
        &self,
        settings: &ActiveSettings,
        route: Route,
        reader: Actor<'_>,
        name: &str,
    ) -> Result<ReadPermit, ReadError> {
        let permit = self.permit_any_symbol(settings, route, reader, name)?;
        self.check_symbol(&permit)?;
        Ok(permit)
    }

    /// The same for a device. The session of a device keeps a subscription to any symbol, so call
    /// [`check_symbol`](Self::check_symbol) later.
    pub fn permit_device(
        &self,
        settings: &ActiveSettings,
        route: Route,
        device: &Principal,
        name: &str,
    ) -> Result<ReadPermit, ReadError> {
        let mut permit = self.permit_any_symbol(settings, route, Actor::Client(device), name)?;
        if let Route::TopicType(_) = route {
            let is_ticker =
                |topic: &str| settings.channel_of(topic).is_some_and(|it| it.rule.kind == ChannelKind::Ticker);
            if permit.symbol.as_ref().is_some_and(|symbol| !is_ticker(&symbol.ticker_topic())) {
                return Err(ReadError::unmatched(name));
            }
            permit = permit.with_alias()?;
        }
        Ok(permit)
    }

    /// The same, but the name goes to its topic type even if a channel rule also matches it.
    pub fn permit_topic_type(
        &self,
        settings: &ActiveSettings,
        reader: Actor<'_>,
        name: &str,
    ) -> Result<ReadPermit, ReadError> {
        let route = settings.topic_type_route(name).ok_or_else(|| ReadError::unmatched(name))?;
        self.permit_on(settings, route, reader, name)?.with_alias()
    }

    /// The same for custom code. It can also read its own topics and states, and market data that no channel rule
    /// offers to clients.
    pub fn permit_custom_code(&self, settings: &ActiveSettings, name: &str) -> Result<ReadPermit, ReadError> {
        let permit = match settings.route_of(name) {
            // The broadcasts of custom channels follow the rules of local rooms.
            Some(Route::Custom(_)) => ReadPermit::new(&self.entries.events, name)?,
            _ if name.starts_with(TICKER_PREFIX) => ReadPermit::new(&self.entries.tickers, name)?,
            _ if name.starts_with(CUSTOM_STATE_PREFIX) => ReadPermit::new(&self.entries.states, name)?,
            Some(Route::TopicType(index)) => ReadPermit::new(&self.named[index], name)?,
            _ => return self.permit(settings, Actor::Server, name),
        };
        self.check_symbol(&permit)?;
        Ok(permit)
    }

    /// The ticker of a symbol for a part of the server, which needs no channel rule for it.
    pub fn permit_ticker(&self, symbol: &Symbol) -> ReadPermit {
        ReadPermit {
            topic_type: Arc::clone(&self.entries.tickers),
            name: symbol.ticker_topic(),
            alias: None,
            original: None,
            symbol: Some(symbol.clone()),
        }
    }

    /// Checks that the market accepts the symbol of a topic.
    pub fn check_symbol(&self, ReadPermit { name, symbol, .. }: &ReadPermit) -> Result<(), ReadError> {
        let Some(symbol) = symbol else { return Ok(()) };
        if !self.market.config().symbols.take(symbol) {
            return Err(ReadError::SymbolNotAccepted { topic: shown(name) });
        }
        Ok(())
    }

    /// Checks only the permission. Unlike a permit, this also covers documents and custom channels, which have no topic
    /// type.
    pub fn check_permission(
        &self,
        settings: &ActiveSettings,
        route: Route,
        reader: Actor<'_>,
        name: &str,
    ) -> Result<(), ReadError> {
        match route {
            Route::TopicType(index) => check_subject(settings, reader, &self.named[index].resolve(name)?, name),
            Route::NotAtEdge => Err(ReadError::NotAtEdge { topic: shown(name) }),
            // A list checks each of its symbols.
            Route::Watchlist => Ok(()),
            Route::Occupancy | Route::Internal => Err(ReadError::unmatched(name)),
            Route::Channel(_) | Route::CoreRoom(_) | Route::Custom(_) | Route::Operators => {
                check_read(settings, settings.gate_on(Some(route), name), reader, name)
            }
        }
    }

    fn permit_any_symbol(
        &self,
        settings: &ActiveSettings,
        route: Route,
        reader: Actor<'_>,
        name: &str,
    ) -> Result<ReadPermit, ReadError> {
        if let Route::Custom(_) | Route::Watchlist = route {
            return Err(ReadError::unmatched(name));
        }
        if let Route::TopicType(index) = route {
            let subject = self.named[index].resolve(name)?;
            check_subject(settings, reader, &subject, name)?;
            return ReadPermit::about(subject, &self.named[index], name);
        }
        self.check_permission(settings, route, reader, name)?;
        let topic_type =
            self.topic_type_of(settings, route).ok_or_else(|| ReadError::Document { topic: shown(name) })?;
        ReadPermit::new(topic_type, name)
    }

    pub(super) fn topic_type_of(&self, settings: &ActiveSettings, route: Route) -> Option<&Arc<dyn TopicType>> {
        let ChannelTopicTypes { tickers, states, rooms, events, occupancy, messages } = &self.entries;
        match route {
            Route::Channel(index) => match settings.channels[index].rule.kind {
                ChannelKind::Ticker => Some(tickers),
                ChannelKind::State => Some(states),
                ChannelKind::Room { .. } => Some(rooms),
                ChannelKind::Occupancy => Some(occupancy),
                ChannelKind::Topic => Some(messages),
                ChannelKind::Doc => None,
            },
            Route::TopicType(index) => Some(&self.named[index]),
            Route::CoreRoom(_) => Some(rooms),
            Route::Operators => Some(events),
            Route::Custom(_) | Route::Watchlist | Route::Occupancy | Route::Internal | Route::NotAtEdge => None,
        }
    }
}

/// Checks the permissions that a topic's subject requires. The refusal names the one that the reader lacks.
#[inline(never)]
fn check_subject(settings: &ActiveSettings, reader: Actor<'_>, subject: &Subject, name: &str) -> Result<(), ReadError> {
    let check_ticker = |ticker: &str| match settings.channel_of(ticker) {
        Some(channel) => check_read(settings, settings.channel_gate(channel, ticker), reader, ticker),
        None => Err(ReadError::unmatched(name)),
    };
    let check_grant = |topic: &str| check_read(settings, settings.topic_type_gate(topic), reader, topic);
    match subject {
        Subject::Itself => check_grant(name),
        Subject::AllSymbols => check_ticker(ALL_TICKERS),
        Subject::AllCopies => check_ticker(ALL_COPIES),
        Subject::Symbol(symbol) => {
            check_ticker(&symbol.ticker_topic())?;
            if name.starts_with(BOOK_PREFIX) { check_grant(&format!("{BOOK_PREFIX}{symbol}")) } else { Ok(()) }
        }
    }
}

fn check_read(settings: &ActiveSettings, gate: Gate, reader: Actor<'_>, name: &str) -> Result<(), ReadError> {
    settings.authorize_at(gate, reader, Action::Read, name).map_err(|cause| ReadError::denied(name, cause))
}

impl ReadPermit {
    fn new(topic_type: &Arc<dyn TopicType>, name: &str) -> Result<Self, ReadError> {
        Self::about(topic_type.resolve(name)?, topic_type, name)
    }

    fn about(subject: Subject, topic_type: &Arc<dyn TopicType>, name: &str) -> Result<Self, ReadError> {
        let symbol = match subject {
            Subject::Symbol(symbol) => Some(symbol),
            Subject::Itself | Subject::AllSymbols | Subject::AllCopies => None,
        };
        let name = Topic::new(name).map_err(|_| ReadError::unmatched(name))?;
        Ok(Self { topic_type: Arc::clone(topic_type), name, alias: None, original: None, symbol })
    }

    /// Moves the messages to an internal topic. A catch-all channel rule may let other clients join the plain name,
    /// and they must not receive these messages.
    fn with_alias(self) -> Result<Self, ReadError> {
        let alias = Topic::new(&format!("{INTERNAL_PREFIX}{INTERNAL_PREFIX}{DEVICE_PREFIX}{}", self.name));
        Ok(Self { alias: Some(alias.map_err(|_| ReadError::unmatched(&self.name))?), ..self })
    }

    /// Notes that the reader has asked for another topic, whose delayed copy this is.
    pub fn in_place_of(self, original: &str) -> Self {
        Self { original: Topic::new(original).ok(), ..self }
    }

    pub(super) fn original(&self) -> Option<&Topic> {
        self.original.as_ref()
    }

    pub fn topic_type(&self) -> &Arc<dyn TopicType> {
        &self.topic_type
    }

    /// The topic as Phoenix clients write it.
    pub fn name(&self) -> &Topic {
        &self.name
    }

    /// The topic of this node that carries the messages. For devices it can differ from the name.
    pub fn topic(&self) -> &Topic {
        self.alias.as_ref().unwrap_or(&self.name)
    }

    /// The route on which these settings would serve the same reader.
    pub(super) fn route_in(&self, settings: &ActiveSettings) -> Option<Route> {
        if self.alias.is_some() { settings.topic_type_route(&self.name) } else { settings.route_of(&self.name) }
    }

    /// The symbol that the topic type has found in the name.
    pub fn symbol(&self) -> Option<&Symbol> {
        self.symbol.as_ref()
    }

    /// Checks a limit that has not come as JSON. The error is a message for the client.
    pub fn params_with(&self, limit: Option<u64>) -> Result<ReadParams, String> {
        self.topic_type.read_params(json!({ "limit": limit }).to_string().as_bytes())
    }

    /// Reads the first value. Subscribe to the [topic](Self::topic) first, so that no message falls between the two.
    pub fn open(
        &self,
        settings: &ActiveSettings,
        form: Form,
        params: ReadParams,
        new_interrupt: &(dyn Fn() -> Interrupt + Sync),
    ) -> Opening {
        let request = OpenRequest { settings, permit: self, form, params, new_interrupt };
        let delay = self.symbol.as_ref().and_then(|symbol| settings.delay_of(symbol));
        if delay.is_none() && self.original.is_none() {
            return self.topic_type.open(request);
        }

        let names =
            self.original.as_ref().map(|it| format!(r#""copy":{},"original":{}"#, json!(*self.name), json!(**it)));
        let label = move |json| with_members(with_delay(json, delay), names.as_deref());
        let labelled = move |opened: Opened| Opened { first: opened.first.map(label), ..opened };
        match self.topic_type.open(request) {
            Answer::Ready(opened) => Answer::Ready(opened.map(labelled)),
            Answer::Waiting(opened) => Answer::Waiting(Box::pin(async move { opened.await.map(labelled) })),
        }
    }

    /// Reads the first value without a subscription.
    pub async fn read(&self, settings: &ActiveSettings, form: Form, params: ReadParams) -> Result<Opened, ReadError> {
        let opening = self.open(settings, form, params, &|| Box::new(|| ()));
        wait_for(&self.name, opening.wait()).await
    }
}
