//! The public gRPC API: publish, subscribe to and read quotes, with health and reflection.
//!
//! The methods are routed here and not by generated code, because the codec applies the limits of this node before it
//! decodes a message.

pub mod call;
mod codec;
pub mod encode;
pub mod error;
mod health;
mod keep_alive;
mod publish;
pub mod read;
mod reflection;
mod watch;

use std::{pin::Pin, sync::Arc};

use axum::{
    Router,
    body::Body,
    http::{HeaderValue, StatusCode, header},
    response::Response,
    routing::post,
};
use futures_util::Stream;
use tickwire_proto::v1::{SERVICE_NAME, WATCHLIST_SERVICE_NAME};
use tickwire_topics::reading::TOPICS_COUNTED;
use tonic::{Request, Status, Streaming, server::Grpc, service::Routes};
use tonic_health::pb::health_server::HealthServer;
use tower::service_fn;

pub use self::codec::Plain;
#[cfg(feature = "testing")]
pub use self::codec::count_quotes;
use self::{
    call::Call,
    codec::{Codec, Decoded, Read, ReadRules},
    encode::Answer,
    health::HealthService,
};
use crate::Node;

/// The maximum length of a message. A batch of 10,000 quotes has about 1 MB.
const MESSAGE_BYTES_MAX: usize = 4 << 20;

/// The messages from a client.
pub type Incoming<D> = Streaming<Decoded<D>>;

/// The messages to a client.
pub type Answers<E> = Pin<Box<dyn Stream<Item = Result<E, Status>> + Send>>;

/// The routes of the gRPC port. The health service also reports on `added_services`.
pub fn router(
    state: &Arc<Node>,
    added_services: &[&'static str],
    is_ready: impl Fn() -> bool + Send + Sync + 'static,
) -> Router {
    let ended = state.lifecycle.frontend.cancelled().clone();
    let health =
        HealthServer::new(HealthService { is_ready: Arc::new(is_ready), added_services: added_services.into(), ended });
    let quotes = state.market.config().batch_max;
    let router = reflection::add_routes(Routes::new(health).prepare().into_axum_router());
    let quotes = ReadRules { limit: quotes, signed: state.market.field_names().signed().clone() };
    let router = method(router, state, (SERVICE_NAME, "Publish"), quotes.clone(), publish::once);
    let router = method(router, state, (SERVICE_NAME, "PublishAcked"), quotes, publish::acked);
    let router = method(router, state, (SERVICE_NAME, "Subscribe"), TOPICS_COUNTED, read::subscribe);
    let router = method(router, state, (WATCHLIST_SERVICE_NAME, "Watch"), watch::NAMES_MAX, watch::watch);
    method(router, state, (SERVICE_NAME, "GetQuote"), 0, read::get_quote)
}

/// Adds a method. All methods are served as streams in both directions, because a single message looks the same on the
/// wire. So there is only one way to read, count, time and refuse calls.
pub fn method<S, E, D, F, A>(
    router: Router,
    state: &Arc<S>,
    (service, name): (&str, &'static str),
    rules: impl Into<ReadRules>,
    answer: F,
) -> Router
where
    S: Send + Sync + 'static,
    E: Answer,
    D: Read,
    F: Fn(Arc<S>, Request<Incoming<D>>, Call) -> A + Clone + Send + Sync + 'static,
    A: Future<Output = Result<Answers<E>, error::GrpcError>> + Send + 'static,
{
    let state = Arc::clone(state);
    let rules = rules.into();
    let serve = move |request: axum::extract::Request| {
        let state = Arc::clone(&state);
        let answer = answer.clone();
        let rules = rules.clone();
        async move {
            if !is_grpc(&request) {
                return not_grpc();
            }
            let call = Call::begin(name, request.headers());
            let service = service_fn(move |request: Request<Incoming<D>>| {
                let work = answer(Arc::clone(&state), request, call.clone());
                call.clone().run(work)
            });
            let mut grpc = Grpc::new(Codec::<E, D>::new(rules)).max_decoding_message_size(MESSAGE_BYTES_MAX);
            grpc.streaming(service, request).await.map(Body::new)
        }
    };
    router.route(&format!("/{service}/{name}"), post(serve))
}

/// "If Content-Type does not begin with `application/grpc`, gRPC servers SHOULD respond with HTTP status of 415" (gRPC
/// over HTTP2).
fn is_grpc(request: &axum::extract::Request) -> bool {
    request.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

fn not_grpc() -> Response {
    let mut response = Response::new(Body::from("This port speaks gRPC; the HTTP API is at listen.http.\n"));
    *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}
