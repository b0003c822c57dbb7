//! What a profile sends: the address, the headers, the login and the subscriptions.

use std::collections::{BTreeMap, BTreeSet};

use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use serde::de::IgnoredAny;

use super::{
    Profile, ProfileError, Secrets,
    http::{RequestTemplate, TOKEN},
    rule::Rule,
    template::{Place, SECRET_PREFIX, Template},
};
use crate::subscriptions::{Channel, Retry};

/// Stands for all secrets in a list of allowed placeholders.
const ANY_SECRET: &str = "secret.NAME";
const IN_SUBSCRIPTIONS: &[&str] = &["items", "symbol", "id", "time", "time_ms", ANY_SECRET];
const IN_LOGINS_AND_PINGS: &[&str] = &["id", "time", "time_ms", ANY_SECRET];

impl Profile {
    /// Replaces the address, and also the one that comes with a token.
    ///
    /// # Errors
    /// If it is not an address of a WebSocket, or has an unknown placeholder.
    pub fn set_url(&mut self, url: &str) -> Result<(), ProfileError> {
        self.url = Template(url.to_owned());
        if let Some(token) = &mut self.token {
            token.endpoint = None;
        }
        self.check_requests().map_err(ProfileError)
    }

    /// The secrets that the user must supply.
    #[must_use]
    pub fn secret_names(&self) -> BTreeSet<&str> {
        let names = self.templates().into_iter().flat_map(|(_, template, _)| template.names());
        names
            .filter_map(|name| name.strip_prefix(SECRET_PREFIX))
            .filter(|name| self.token.is_none() || *name != TOKEN)
            .collect()
    }

    /// The address of a connection for these symbols of the venue.
    #[must_use]
    pub fn url(&self, symbols: &[String], secrets: &Secrets) -> String {
        let items =
            items(self.url_item.as_ref(), symbols, Place::Url).join(self.url_separator.as_deref().unwrap_or(","));
        self.url.fill(&|name| if name == "items" { items.clone() } else { secret(name, secrets, Place::Url) })
    }

    /// The headers of the handshake.
    pub(crate) fn headers(&self, secrets: &Secrets) -> Result<HeaderMap, String> {
        fill_headers(&self.headers, |value| value.fill(&|name| secret(name, secrets, Place::Plain)))
    }

    /// The first message.
    #[must_use]
    pub fn login(&self, secrets: &Secrets) -> Option<String> {
        self.login.as_ref().map(|login| message(&login.text, secrets, 0))
    }

    /// The text of the ping with this number. `None` for a ping frame.
    pub(crate) fn ping_text(&self, secrets: &Secrets, id: usize) -> Option<String> {
        Some(message(self.ping.as_ref()?.text.as_ref()?, secrets, id))
    }

    /// Whether the subscriptions must wait until the venue has accepted the login.
    #[must_use]
    pub fn awaits_login(&self) -> bool {
        self.login.as_ref().is_some_and(|login| login.accepted.is_some())
    }

    /// The messages that subscribe to these symbols of the venue. Their times are 0.
    #[must_use]
    pub fn subscriptions(&self, symbols: &[String], secrets: &Secrets) -> Vec<String> {
        self.subscriptions_at(symbols, secrets, 0)
    }

    pub(crate) fn subscriptions_at(&self, symbols: &[String], secrets: &Secrets, now_us: i64) -> Vec<String> {
        let templates = self.read.iter().flat_map(|rule| rule.subscribe.iter().map(move |template| (rule, template)));
        self.requests(templates, symbols, secrets, 1, now_us)
    }

    /// The messages that repeat a subscription. If there are none, only a new connection does that.
    pub(crate) fn resubscription(&self, symbol: &str, retry: Retry, secrets: &Secrets, first_id: usize) -> Vec<String> {
        let needs_snapshot =
            retry.channel == Channel::Book && retry.unsubscribes() && self.has_deltas() && !self.fetches_snapshots();
        let rules = self.subscribers(retry.channel).filter(|rule| !needs_snapshot || !rule.unsubscribe.is_empty());
        let templates = rules.flat_map(|rule| {
            let unsubscribe = rule.unsubscribe.iter().filter(move |_| retry.unsubscribes());
            unsubscribe.chain(rule.subscribe.iter()).map(move |template| (rule, template))
        });
        // One quiet symbol is no reason to repeat a request for the whole market.
        let templates = templates.filter(|(_, it)| !retry.is_precaution() || it.has("symbol") || it.has("items"));
        self.requests(templates, &[symbol.to_owned()], secrets, first_id, crate::unix_us())
    }

    /// Whether the subscription of this channel also carries the trades.
    pub(crate) fn interrupts_trades(&self, channel: Channel) -> bool {
        self.subscribers(channel).any(|rule| self.subscribers(Channel::Trades).any(|other| other.name == rule.name))
    }

    /// The rules whose requests subscribe to a channel. A channel without its own request shares that of the quotes, the trades or the books.
    fn subscribers(&self, channel: Channel) -> impl Iterator<Item = &Rule> {
        let subscribing = || self.read.iter().filter(|rule| rule.has_prices() && !rule.subscribe.is_empty());
        let of = move |channel| subscribing().filter(move |rule| rule.channel() == channel);
        let mut choices = [channel, Channel::Quotes, Channel::Trades, Channel::Book].into_iter();
        of(choices.find(|choice| of(*choice).next().is_some()).unwrap_or(channel))
    }

    fn requests<'a>(
        &self,
        templates: impl Iterator<Item = (&'a Rule, &'a Template)>,
        symbols: &[String],
        secrets: &Secrets,
        first_id: usize,
        now_us: i64,
    ) -> Vec<String> {
        let mut messages = Vec::new();
        for (rule, template) in templates {
            let place = template.place();
            let symbols: Vec<_> = symbols.iter().filter(|symbol| rule.subscribes_to(symbol)).cloned().collect();
            for chunk in symbols.chunks(self.symbols_in(template)) {
                let id = first_id + messages.len();
                messages.push(template.fill(&|name| match name {
                    "symbol" => place.escape(&chunk[0]),
                    "items" => items(rule.item.as_ref(), chunk, place).join(","),
                    _ => shared_value(name, secrets, place, id, now_us),
                }));
            }
        }
        messages
    }

    fn symbols_in(&self, subscription: &Template) -> usize {
        if subscription.has("symbol") {
            1
        } else if subscription.has("items") {
            self.limits.symbols_per_message
        } else {
            usize::MAX
        }
    }

    /// Each template with its key and the placeholders that it may have.
    fn templates(&self) -> Vec<(&'static str, &Template, &'static [&'static str])> {
        let mut all = vec![("url", &self.url, &["items", ANY_SECRET][..])];
        all.extend(self.url_item.iter().map(|it| ("url_item", it, &["symbol"][..])));
        all.extend(self.headers.values().map(|it| ("headers", it, &[ANY_SECRET][..])));
        all.extend(self.login.iter().map(|it| ("login.text", &it.text, IN_LOGINS_AND_PINGS)));
        all.extend(self.ping.iter().flat_map(|ping| &ping.text).map(|it| ("ping.text", it, IN_LOGINS_AND_PINGS)));
        all.extend(self.reply.iter().map(|it| ("reply.text", &it.text, &["value"][..])));
        all.extend(
            self.token
                .iter()
                .flat_map(|token| token.request.templates())
                .map(|it| ("token.request", it, &[ANY_SECRET][..])),
        );
        for rule in self.read.iter() {
            all.extend(
                rule.request
                    .iter()
                    .flat_map(RequestTemplate::templates)
                    .map(|it| ("request", it, &["symbol", ANY_SECRET][..])),
            );
            all.extend(rule.subscribe.iter().map(|it| ("subscribe", it, IN_SUBSCRIPTIONS)));
            all.extend(rule.unsubscribe.iter().map(|it| ("unsubscribe", it, IN_SUBSCRIPTIONS)));
            all.extend(rule.item.iter().map(|it| ("item", it, &["symbol"][..])));
        }
        all
    }

    pub(super) fn check_requests(&self) -> Result<(), String> {
        if !["ws://", "wss://"].iter().any(|scheme| self.url.0.starts_with(scheme)) {
            return Err("url must begin with wss:// or ws://".to_owned());
        }
        for (key, template, allowed) in self.templates() {
            let is_allowed =
                |name: &str| allowed.contains(&if name.starts_with(SECRET_PREFIX) { ANY_SECRET } else { name });
            if let Some(name) = template.names().find(|name| !is_allowed(name)) {
                return Err(format!("{key} cannot have {{{name}}}; its placeholders are {{{}}}", allowed.join("}, {")));
            }
        }
        let requests = self.read.iter().filter_map(|rule| rule.request.as_ref());
        for request in requests.chain(self.token.iter().map(|token| &token.request)) {
            request.fill("", &Secrets::default())?;
            if self.token.is_some() && request.templates().any(|it| it.has("secret.token")) {
                return Err("a request cannot have {secret.token}, which belongs to one connection".to_owned());
            }
        }
        if self.reply.as_ref().is_some_and(|reply| reply.text.has("value") != reply.value.is_some()) {
            return Err("reply.value and {value} in reply.text need each other".to_owned());
        }
        // Digits are valid with and without quotation marks, and some venues have numbers as symbols.
        let subscriptions = self.subscriptions(&["1".to_owned(), "2".to_owned()], &Secrets::default());
        subscriptions.iter().try_for_each(|text| check_json("subscribe with its items", text))?;
        let templates = self.read.iter().flat_map(|rule| rule.unsubscribe.iter().map(move |template| (rule, template)));
        let unsubscriptions = self.requests(templates, &["1".to_owned()], &Secrets::default(), 1, 0);
        unsubscriptions.iter().try_for_each(|text| check_json("unsubscribe", text))?;
        self.login(&Secrets::default()).map_or(Ok(()), |text| check_json("login.text", &text))
    }
}

/// A message without symbols, at the present time.
fn message(template: &Template, secrets: &Secrets, id: usize) -> String {
    let now_us = crate::unix_us();
    template.fill(&|name| shared_value(name, secrets, template.place(), id, now_us))
}

/// The value of a placeholder that any message can have.
fn shared_value(name: &str, secrets: &Secrets, place: Place, id: usize, now_us: i64) -> String {
    match name {
        "id" => id.to_string(),
        "time" => (now_us / 1_000_000).to_string(),
        "time_ms" => (now_us / 1_000).to_string(),
        _ => secret(name, secrets, place),
    }
}

fn check_json(key: &str, text: &str) -> Result<(), String> {
    match serde_json::from_str::<IgnoredAny>(text) {
        Err(error) if text.trim_start().starts_with(['{', '[']) => Err(format!("{key} is not JSON: {error}")),
        _ => Ok(()),
    }
}

fn items(item: Option<&Template>, symbols: &[String], place: Place) -> Vec<String> {
    let usual = Template(if place == Place::Json { r#""{symbol}""# } else { "{symbol}" }.to_owned());
    symbols.iter().map(|symbol| item.unwrap_or(&usual).fill(&|_| place.escape(symbol))).collect()
}

pub(super) fn fill_headers(
    headers: &BTreeMap<String, Template>,
    fill: impl Fn(&Template) -> String,
) -> Result<HeaderMap, String> {
    let header = |(name, value)| {
        let header = HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(fill(value).as_bytes()).ok());
        header.ok_or_else(|| format!("the header {name:?} has a character that HTTP forbids"))
    };
    headers.iter().map(header).collect()
}

pub(super) fn secret(placeholder: &str, secrets: &Secrets, place: Place) -> String {
    place.escape(placeholder.strip_prefix(SECRET_PREFIX).and_then(|name| secrets.get(name)).unwrap_or_default())
}
