//! The public HTTP port: sockets, the HTTP API and the web page.

mod bars;
pub mod body;
mod books;
mod broadcast;
mod browser;
mod calendar;
mod chains;
pub(crate) mod compression;
mod control;
mod demo;
mod direct;
mod fields;
pub mod gateway;
mod import;
mod large_body;
pub mod longpoll;
mod named_quotes;
pub mod once;
mod openapi;
pub mod page;
pub(crate) mod path;
mod presence;
pub mod quotes;
mod ranges;
mod rebinding;
mod recorded;
mod search;
mod stream;
mod tables;
mod times;
mod topics;
mod trades;
mod udf;
mod unread;
mod versions;
mod watchlist;
pub mod ws;

use std::{
    future::ready,
    net::IpAddr,
    ops::ControlFlow,
    panic::AssertUnwindSafe,
    sync::{Arc, OnceLock},
    time::Instant,
};

use ::metrics::{Counter, Histogram, counter, histogram};
use axum::{
    Router,
    extract::{FromRequestParts, Path, Request, State},
    http::{HeaderMap, Method, StatusCode, Uri, header, request::Parts},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse as _, Response},
    routing::{any, get, post},
};
use futures_util::{FutureExt as _, future::BoxFuture};
use tickwire_access::{admission::Connection, identity::Unidentified, mount::Transport};
use tickwire_auth::Principal;
use tickwire_channels::handshake;
use tickwire_faults::{Unit, point};
use tickwire_market::Symbol;
use tickwire_runtime::{metrics, telemetry};

use self::{browser::PageRead, compression::ContentCoding, openapi::OpenApi, recorded::prices};
pub use self::{gateway::SocketGateway, openapi::openapi_document};
use crate::{
    Node,
    protocols::{phoenix::demo::DisconnectGuard, problem, problem::HttpProblem},
};

/// What extensions serve on the public port.
#[derive(Debug, Default)]
pub struct AddedRoutes {
    pub routers: Vec<Router<Arc<Node>>>,
    /// The parts of the OpenAPI document that describe these routes, as JSON.
    pub openapi: Vec<&'static str>,
    /// These get each request before the routes do.
    pub before: Vec<Arc<dyn Endpoint>>,
    /// These get the requests that no route or socket takes.
    pub after: Vec<Arc<dyn Endpoint>>,
}

/// Serves paths that cannot be routes, because they are not known when the node is built.
pub trait Endpoint: Send + Sync + std::fmt::Debug {
    /// Answers a request, or gives it back.
    fn serve(self: Arc<Self>, node: &Arc<Node>, request: Request) -> BoxFuture<'_, ControlFlow<Response, Request>>;
}

/// The router of the public port.
pub fn router(sockets: Arc<SocketGateway>, AddedRoutes { routers, openapi, before, after }: AddedRoutes) -> Router {
    let node = Arc::clone(&sockets.node);
    let routes = routers
        .into_iter()
        .fold(routes(Arc::new(OpenApi::new(openapi))), Router::merge)
        .method_not_allowed_fallback(problem::wrong_method);
    let tidied = routes.clone().fallback(problem::not_found).with_state(Arc::clone(&node));
    let _disconnects = DisconnectGuard::new(&node.settings, &node.workers, &node.pubsub, node.peers.local());
    let dispatcher = Arc::new(Dispatcher { sockets, before, after, tidied, _disconnects });
    let layer = from_fn_with_state(Arc::clone(&dispatcher), serve);
    routes.fallback(|request: Request| serve_unrouted(dispatcher, request)).layer(layer).with_state(node)
}

/// What all requests pass on the way to their route.
#[derive(Debug)]
struct Dispatcher {
    sockets: Arc<SocketGateway>,
    before: Vec<Arc<dyn Endpoint>>,
    after: Vec<Arc<dyn Endpoint>>,
    /// The same routes, for requests whose path matches one only after its empty segments are removed.
    tidied: Router,
    /// Closes sockets when the demo endpoint of another node asks for it, for as long as this router exists.
    _disconnects: Option<DisconnectGuard>,
}

fn routes(openapi: Arc<OpenApi>) -> Router<Arc<Node>> {
    Router::new()
        .route("/", get(page::index))
        .route("/assets/{*name}", get(page::asset))
        .route("/v1/openapi.json", get(move || ready(openapi.response())))
        .route("/v1/quotes", prices(get(quotes::list)).post(quotes::publish))
        .route("/v1/quotes/{*symbol}", prices(get(quotes::one)).delete(control::remove))
        .route("/v1/fields", get(fields::read))
        .route("/v1/symbols", prices(get(search::symbols)))
        .route("/v1/chains/{*underlying}", get(chains::read))
        .route("/v1/bars/{*symbol}", prices(get(bars::read)).post(import::write))
        .route("/v1/calendar/{*symbol}", get(calendar::read))
        .route("/v1/trades/{*symbol}", prices(get(trades::read)))
        .route("/v1/books/{*symbol}", prices(get(books::read)))
        .route("/v1/stream", get(stream::follow))
        .route("/v1/watchlist", get(watchlist::follow))
        .route("/v1/topics/{*rest}", prices(get(topics::read)).post(broadcast::publish).fallback(topics::wrong_method))
        .route("/v1/presence/{*topic}", get(presence::read))
        .route("/v1/disconnect", post(control::disconnect))
        .route("/v1/cache/{*rest}", post(control::refresh))
        .route("/udf/config", get(udf::config))
        .route("/udf/time", get(udf::time))
        .route("/udf/symbols", get(udf::symbol))
        .route("/udf/search", get(udf::search))
        .route("/udf/history", prices(get(udf::history)))
        .route("/udf/quotes", prices(get(udf::quotes)))
        .route("/udf/adjusted/{route}", get(udf::adjusted))
        .route("/udf/allow_delayed/{*route}", get(udf::allow_delayed))
        .route("/demo/publish", any(demo::publish))
        .route("/demo/publish_binary", any(demo::publish_binary))
        .route("/demo/disconnect", any(demo::disconnect))
}

/// Handles all paths without a route. The mounts of sockets are not routes, because a reload can change them.
async fn serve_unrouted(dispatcher: Arc<Dispatcher>, request: Request) -> Response {
    let Dispatcher { sockets, after, tidied, .. } = &*dispatcher;
    match sockets.node.settings.load().transport(request.uri().path()) {
        Some((mount, Transport::WebSocket)) => ws::upgrade(Arc::clone(sockets), mount, request).await,
        // These responses stay uncompressed, because each has the session's secret token beside messages that other
        // clients choose.
        Some((mount, Transport::LongPoll)) => compression::exempt(longpoll::answer(sockets, &mount, request).await),
        None => offer(after, &sockets.node, request, |request| path::serve_unrouted(tidied.clone(), request)).await,
    }
}

/// Answers a request by the first endpoint that takes it, or else with `otherwise`.
async fn offer<F: Future<Output = Response>>(
    endpoints: &[Arc<dyn Endpoint>],
    node: &Arc<Node>,
    mut request: Request,
    otherwise: impl FnOnce(Request) -> F,
) -> Response {
    for endpoint in endpoints {
        request = match Arc::clone(endpoint).serve(node, request).await {
            // These responses stay uncompressed, because only custom code knows whether they hold secrets.
            ControlFlow::Break(response) => return compression::exempt(response),
            ControlFlow::Continue(request) => request,
        };
    }
    otherwise(request).await
}

/// Passes a request to its route, counts and times it, adapts the response to browsers, and compresses it.
async fn serve(State(dispatcher): State<Arc<Dispatcher>>, request: Request, next: Next) -> Response {
    let Dispatcher { sockets, before, tidied, .. } = &*dispatcher;
    let state = &sockets.node;
    let request = unread::discard_rest(request, &state.lifecycle.frontend);
    let read = PageRead::of(&state.settings, &request);
    let coding = ContentCoding::negotiate(&request);
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let response = observed(&method, uri.path(), async {
        if let Some(host) = rebinding::foreign_host(&state.settings.load().config, request.headers(), &uri) {
            return rebinding::refusal(&host).into_response();
        }

        let built_in = |request| path::serve(state, tidied.clone(), request, next);
        match read.as_ref().and_then(|read| read.answer_preflight(request.headers())) {
            Some(response) => response,
            None if before.is_empty() => built_in(request).await,
            None => Box::pin(offer(before, state, request, built_in)).await,
        }
    });
    let mut response = response.await;
    if let Some(read) = read {
        response = read.adapt(response);
    }
    if let Some(coding) = coding { coding.apply(response) } else { response }
}

/// Answers a request, counts and times it, and turns a panic into a 500.
async fn observed(method: &Method, path: &str, answer: impl Future<Output = Response>) -> Response {
    let began = Instant::now();
    let answered = AssertUnwindSafe(async {
        point(Unit::Request, || path);
        answer.await
    });
    // The panic hook has logged the cause.
    let response = answered.catch_unwind().await.unwrap_or_else(|_| HttpProblem::internal().into_response());
    count_response(method, response.status(), began);
    response
}

/// Counts and times a response. The metrics of the two most frequent ones are looked up once: thousands of clients may
/// reconnect together, and publishers may send each quote alone.
fn count_response(method: &Method, status: StatusCode, began: Instant) {
    static UPGRADED: OnceLock<(Histogram, Counter)> = OnceLock::new();
    static ACCEPTED: OnceLock<(Histogram, Counter)> = OnceLock::new();
    let look_up = || {
        let labels = [("status", status.as_str().to_owned()), ("method", method_label(method).to_owned())];
        (histogram!(metrics::HTTP_DURATION, &labels), counter!(metrics::HTTP_REQUESTS, &labels))
    };
    let (duration, requests) = match (method, status) {
        (&Method::GET, StatusCode::SWITCHING_PROTOCOLS) => UPGRADED.get_or_init(look_up),
        (&Method::POST, StatusCode::ACCEPTED) => ACCEPTED.get_or_init(look_up),
        _ => &look_up(),
    };
    duration.record(began.elapsed());
    requests.increment(1);
}

/// The label of a method. Unknown methods share one label, because clients can invent any number of them.
pub fn method_label(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::POST => "POST",
        Method::PUT => "PUT",
        Method::PATCH => "PATCH",
        Method::DELETE => "DELETE",
        Method::HEAD => "HEAD",
        Method::OPTIONS => "OPTIONS",
        _ => "other",
    }
}

/// The client of a request, identified by its credentials.
#[derive(Debug)]
pub struct Client {
    pub principal: Principal,
    pub address: Option<IpAddr>,
}

impl FromRequestParts<Arc<Node>> for Client {
    type Rejection = HttpProblem;

    async fn from_request_parts(parts: &mut Parts, state: &Arc<Node>) -> Result<Self, HttpProblem> {
        let settings = state.settings.load();
        let peer = parts.extensions.get::<Connection>().map(|connection| connection.peer);
        let principal = match peer {
            Some(peer) => Unidentified::request(parts, peer).identify(&settings, state.connect_hook.as_deref()).await?,
            None => settings.identify_request(&parts.headers, None).await?,
        };

        let client = Self { principal, address: Connection::address_in(&parts.extensions) };
        recorded::identified(parts, state, &client);
        Ok(client)
    }
}

/// The client of a request that changes something. Requests from web pages of other hosts are refused, because a
/// browser adds the credentials of its user to the requests of any page.
#[derive(Debug)]
pub struct Writer {
    pub principal: Principal,
}

impl FromRequestParts<Arc<Node>> for Writer {
    type Rejection = HttpProblem;

    async fn from_request_parts(parts: &mut Parts, state: &Arc<Node>) -> Result<Self, HttpProblem> {
        let origin = parts.headers.get(header::ORIGIN).map(|origin| origin.as_bytes());
        let host = origin.and_then(|_| host(&parts.headers, &parts.uri));
        handshake::Origins::SameHost.check(origin, host.as_deref()).map_err(|mismatch| {
            let detail = format!("Web pages of other hosts may not change anything: {mismatch}");
            telemetry::refused("origin_not_allowed", "request refused", &detail);
            HttpProblem::forbidden("origin_not_allowed", detail)
        })?;
        // The connect hook is skipped, because each write needs a scope, which the hook cannot grant.
        let address = Connection::address_in(&parts.extensions);
        Ok(Self { principal: state.settings.load().identify_request(&parts.headers, address).await? })
    }
}

/// The host of a request. HTTP/2 has it in the target.
pub fn host(headers: &HeaderMap, uri: &Uri) -> Option<Vec<u8>> {
    let header = headers.get(header::HOST).map(|host| host.as_bytes().to_vec());
    header.or_else(|| uri.authority().map(|authority| authority.as_str().as_bytes().to_vec()))
}

/// Refuses a request at an edge node.
pub fn needs_core(state: &Node, what: &str) -> Result<(), HttpProblem> {
    if state.market.upstream().is_none() {
        return Ok(());
    }
    Err(not_at_edge(format!("An edge node cannot {what}; send the request to the core cluster.")))
}

fn not_at_edge(detail: String) -> HttpProblem {
    telemetry::refused("not_at_edge", "request refused", &detail);
    HttpProblem::forbidden("not_at_edge", detail)
}

/// The parameter `limit` of a request, or the default.
pub(crate) fn limit(asked: Option<usize>, default: usize, max: usize) -> Result<usize, HttpProblem> {
    let limit = asked.unwrap_or(default);
    if (1..=max).contains(&limit) {
        return Ok(limit);
    }
    Err(HttpProblem::bad_request("invalid_params", format!("limit is {limit}, expected 1 to {max}.")))
}

/// The names in a list with commas. Spaces around a name and empty entries are ignored.
fn listed_names(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|name| !name.is_empty())
}

/// Parses a symbol in a path.
fn symbol(text: &str) -> Result<Symbol, HttpProblem> {
    Symbol::new(text).map_err(|error| HttpProblem::bad_request("invalid_symbol", format!("{error}.")))
}

/// The variable part of a path, percent-decoded.
pub struct PathText(pub String);

impl<S: Send + Sync> FromRequestParts<S> for PathText {
    type Rejection = HttpProblem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, HttpProblem> {
        let Path(text) = Path::from_request_parts(parts, state).await.map_err(|error| {
            HttpProblem::bad_request("invalid_path", format!("{}; expected percent-encoded UTF-8.", error.body_text()))
        })?;
        Ok(Self(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn panic_in_a_handler_becomes_a_500() {
        let answer = observed(&Method::GET, "/", async { panic!("on purpose") }).await;
        assert_eq!(
            (answer.status().as_u16(), &answer.headers()["content-type"]),
            (500, &"application/problem+json".parse().unwrap())
        );
    }
}
