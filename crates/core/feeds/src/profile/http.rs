//! The HTTP requests of a profile, for a token or a snapshot, and how to read their responses.

use std::collections::BTreeMap;

use reqwest::header::{CONTENT_TYPE, HeaderValue};
use serde::Deserialize;
use tickwire_quotes::{JsonMessage, Rejection, invalid_book, json_text, match_pattern};

use super::{
    Profile, Secrets,
    books::read_depth,
    requests::{fill_headers, secret},
    rule::Rule,
    template::{Place, Template},
};
use crate::{http::HttpRequest, venue_depth::Depth};

/// The secret that holds a fetched token.
pub(super) const TOKEN: &str = "token";

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RequestTemplate {
    method: Option<Method>,
    pub(super) url: Template,
    #[serde(default)]
    headers: BTreeMap<String, Template>,
    body: Option<Template>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum Method {
    Get,
    Post,
}

impl RequestTemplate {
    pub(super) fn templates(&self) -> impl Iterator<Item = &Template> {
        self.headers.values().chain(&self.body).chain([&self.url])
    }

    pub(super) fn fill(&self, symbol: &str, secrets: &Secrets) -> Result<HttpRequest, String> {
        if !["http://", "https://"].iter().any(|scheme| self.url.0.starts_with(scheme)) {
            return Err("request.url must begin with https:// or http://".to_owned());
        }
        let fill = |template: &Template, place: Place| {
            template.fill(&|name| if name == "symbol" { place.escape(symbol) } else { secret(name, secrets, place) })
        };
        let mut headers = fill_headers(&self.headers, |value| fill(value, Place::Plain))?;
        let body = self.body.as_ref().map(|body| {
            let (place, kind) = match body.place() {
                Place::Json => (Place::Json, "application/json"),
                Place::Url | Place::Plain => (Place::Url, "application/x-www-form-urlencoded"),
            };
            headers.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static(kind));
            fill(body, place)
        });
        let is_post = self.method.map_or(body.is_some(), |method| method == Method::Post);
        Ok(HttpRequest {
            method: if is_post { reqwest::Method::POST } else { reqwest::Method::GET },
            url: fill(&self.url, Place::Url),
            headers,
            body: body.unwrap_or_default(),
            has_secrets: *secrets != Secrets::default(),
        })
    }
}

/// What to fetch before each connection.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Token {
    pub(super) request: RequestTemplate,
    /// The path of the token in the response.
    value: String,
    /// The path of the address to connect to.
    pub(super) endpoint: Option<String>,
}

impl Token {
    pub(crate) fn request(&self, secrets: &Secrets) -> Result<HttpRequest, String> {
        Ok(HttpRequest { has_secrets: true, ..self.request.fill("", secrets)? })
    }

    /// Adds the token to `secrets`, and returns the endpoint if the venue names it.
    pub(crate) fn read(&self, body: &[u8], secrets: &mut Secrets) -> Result<Option<String>, String> {
        let mut response = parse_object(body)?;
        let mut find = |path| {
            let text = response.find(path).filter(|json| json.starts_with('"') && json.len() > 2);
            text.map(|json| json_text(json).into_owned()).ok_or_else(|| format!("the response has no text at {path}"))
        };
        secrets.insert(TOKEN, find(&self.value)?);
        self.endpoint.as_deref().map(find).transpose()
    }
}

impl Profile {
    /// The rule that fetches snapshots, with its number.
    pub(super) fn snapshot_rule(&self) -> Option<(usize, &Rule)> {
        self.read.iter().enumerate().find(|(_, rule)| rule.request.is_some())
    }

    pub(crate) fn snapshot_request(&self, name: &str, secrets: &Secrets) -> Option<HttpRequest> {
        self.snapshot_rule()?.1.request.as_ref()?.fill(name, secrets).ok()
    }

    /// The venue's name of the instrument whose snapshot is at this address.
    pub(super) fn name_in_url<'a>(&self, url: &'a str) -> Option<&'a str> {
        match_pattern(&self.snapshot_rule()?.1.request.as_ref()?.url.fill(&|_| "*".to_owned()), url)
    }

    pub(crate) fn parse_snapshot(&self, name: &str, body: &[u8]) -> Result<Depth, Rejection> {
        let mut response = parse_object(body).map_err(invalid_book)?;
        let mut snapshot = Err(invalid_book("the response does not match `when` and `each`"));
        if let Some((_, rule)) = self.snapshot_rule().filter(|(_, rule)| rule.when.matches(&mut response)) {
            let scale = self.scale(name, None);
            response.for_each(rule.each.as_deref(), &mut |source| snapshot = read_depth(rule, scale, source));
        }
        snapshot
    }

    pub(super) fn check_snapshot_rule(&self) -> Result<(), &'static str> {
        let Some((number, fetched)) = self.snapshot_rule() else { return Ok(()) };
        let is_numbered = fetched.has("book_seq");
        if self.read[number + 1..].iter().any(|rule| rule.request.is_some()) {
            Err("only one rule can have a request")
        } else if !self.has_deltas() {
            Err("a snapshot from a request needs deltas; add a [[read]] for them")
        } else if self.book_rules().any(|rule| rule.has("book_seq") != is_numbered || !(is_numbered || rule.has("ts")))
        {
            Err(
                "to join a snapshot from a request with the deltas, all book rules need book_seq, or else all need only ts",
            )
        } else if self.book_rules().any(|rule| rule.checksum.is_some() || rule.level_id.is_some()) {
            Err("checksum and level_id cannot be combined with a snapshot from a request")
        } else {
            Ok(())
        }
    }
}

fn parse_object(body: &[u8]) -> Result<JsonMessage<'_>, &'static str> {
    let text = std::str::from_utf8(body).unwrap_or_default().trim_start_matches('\u{feff}');
    JsonMessage::object(text).map_err(|_| "the response is not a JSON object")
}
