//! `GET /v1/watchlist`: a watchlist as server-sent events.

use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
};

use axum::{
    body::Body,
    extract::{Query, State, rejection::QueryRejection},
    http::StatusCode,
    response::Response,
};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use serde::Deserialize;
use tickwire_access::{event_source, sessions::SessionOrigin};
use tickwire_runtime::telemetry;
use tickwire_topics::{
    reading::{
        progress::{Advance, after_greeting},
        streams::StreamSubscription,
    },
    watchlist::{Options, Pace, Watchlist, WatchlistError},
};
use tickwire_workers::Recipient;

use super::{
    Client,
    stream::{KEEP_ALIVE, clock_event},
    topics::refusal,
};
use crate::{
    Node,
    protocols::{listener::EndlessBody, problem::HttpProblem},
};

#[derive(Debug, Deserialize)]
pub(crate) struct WatchlistParams {
    #[serde(default)]
    symbols: String,
    #[serde(default)]
    fields: String,
    max_rate: Option<String>,
    #[serde(default)]
    clock: bool,
}

fn refused(error: WatchlistError) -> HttpProblem {
    if error != WatchlistError::MemoryFull {
        return HttpProblem::bad_request(error.code(), error.to_string());
    }
    telemetry::refused(error.code(), "a request for a watchlist is refused", &error);
    HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, error.code(), "Memory full", error.to_string())
}

/// Returns a stream that ends for the same reasons as any other event stream.
pub(crate) async fn follow(
    State(node): State<Arc<Node>>,
    params: Result<Query<WatchlistParams>, QueryRejection>,
    client: Client,
) -> Result<Response, HttpProblem> {
    let Query(params) = params.map_err(|error| refused(WatchlistError::Invalid(error.body_text())))?;
    let options = Options::read(items(&params.fields), params.max_rate.as_deref(), node.market.field_names());
    let options = options.map_err(refused)?;
    let options = options.with_delay(node.settings.load().has_delays);
    let first = Bytes::from(format!("retry: 1000\n\nevent: fields\ndata: {}\n\n", options.reply()));
    let origin = SessionOrigin::connection("sse", client.address);
    let recipient = Recipient::of_stream("sse", client.address, client.principal.user().cloned());
    let mut pace = Pace::new(node.workers.pool().backlogs(), recipient, params.clock);
    let client = Arc::new(client.principal);
    let mut list = Watchlist::new(&node.watchlists, options, Arc::clone(&client));
    let has_symbols = |count| match count {
        0 => Err(WatchlistError::Invalid("symbols: at least one is required, as in symbols=IBM,AAPL".to_owned())),
        _ => Ok(()),
    };
    list.add(items(&params.symbols), has_symbols).map_err(refused)?;
    // This subscription has no topics. It only reports when the stream must end or send a keep-alive.
    let lifetime = StreamSubscription::new(&node.streams, Some(&client), "sse", None).map_err(refusal)?;
    let mut lifetime = Some(lifetime.with_keep_alive(KEEP_ALIVE).in_session(node.user_sessions.start(&client, origin)));
    let next = move |context: &mut Context<'_>| {
        let Some(open) = &mut lifetime else { return Poll::Ready(None) };
        let event = match open.poll_next(context, &mut Vec::new()) {
            Poll::Pending => {
                let (name, data) = std::task::ready!(pace.poll(&mut list, &client, context)).into_json();
                [b"event: ", name.as_bytes(), b"\ndata: ", &data[..], b"\n\n"].concat().into()
            }
            Poll::Ready(Ok(_)) => Bytes::from_static(b": keep-alive\n\n"),
            Poll::Ready(Err(end)) => {
                lifetime = None;
                event_source::close_event(end.as_str()).into()
            }
        };
        Poll::Ready(Some(event))
    };
    let events = stream::poll_fn(next);
    let events = match params.clock {
        true => after_greeting(clock_event(Advance::default()), events).left_stream(),
        false => events.right_stream(),
    };
    let mut response =
        event_source::stream(Body::from_stream(stream::iter([first]).chain(events).map(Ok::<_, Infallible>)));
    response.extensions_mut().insert(EndlessBody);
    Ok(response)
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}
