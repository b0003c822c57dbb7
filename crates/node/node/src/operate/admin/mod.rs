//! The admin port: health, metrics and administration.

mod export;
mod feeds;
#[cfg(heap_profile)]
mod heap;
mod messages;
mod observe;
mod retirement;
mod settling;

use std::{collections::BTreeMap, fmt::Write as _, sync::Arc, time::Duration};

use axum::{
    Router,
    extract::{Request, State},
    http::{StatusCode, header},
    middleware::{Next, from_fn, from_fn_with_state},
    response::{IntoResponse, Response},
    routing::{delete, get, post},
};
use serde_json::json;
use tickwire_cluster::MemberReport;
use tickwire_config::DrainConfig;
use tickwire_pubsub::MemberState;
use tickwire_runtime::{
    cluster::wire::NodeLoad,
    lifecycle::{Check, TaskCount},
    telemetry,
};

use crate::{
    operate::observe::{AdminState, is_ready},
    protocols::{
        http::{compression::ContentCoding, page, path},
        problem,
        problem::HttpProblem,
    },
};

/// How long `/cluster` waits for the loads of the other nodes.
const LOAD_TIMEOUT: Duration = Duration::from_millis(500);

/// The router of the admin port. Empty path segments are ignored, as on the public port.
pub fn router(state: Arc<AdminState>, added: Vec<Router<Arc<AdminState>>>) -> Router {
    let with_key = added.into_iter().fold(routes(), Router::merge);
    let with_key = with_key.route_layer(from_fn_with_state(Arc::clone(&state), require_admin_key));
    let routes = with_key.merge(routes_without_key()).method_not_allowed_fallback(problem::wrong_method);
    let tidied = routes.clone().fallback(problem::not_found).with_state(Arc::clone(&state));
    let unrouted = |request: Request| path::serve_unrouted(tidied, request);
    routes.fallback(unrouted).layer(from_fn(compress)).with_state(state)
}

/// Probes, metrics, and the files of the page that asks for the key.
fn routes_without_key() -> Router<Arc<AdminState>> {
    Router::new()
        .route("/", get(page::admin_index))
        .route("/assets/{*name}", get(page::admin_asset))
        .route("/startupz", get(startup))
        .route("/livez", get(alive))
        .route("/readyz", get(ready))
        .route("/metrics", get(metrics))
}

fn routes() -> Router<Arc<AdminState>> {
    let router = Router::new();
    #[cfg(heap_profile)]
    let router = router.route("/debug/heap", get(heap::profile));
    router
        .route("/cluster", get(describe_cluster))
        .route("/store", get(store))
        .route("/store/export", get(export::download))
        .route("/store/nodes/{node}", delete(retirement::forget))
        .route("/retire", get(retirement::progress).post(retirement::retire))
        .route("/debug/memory", get(memory))
        .route("/debug/tasks", get(tasks))
        .route("/observe/messages", get(messages::follow))
        .route("/observe/{view}", get(observe::show))
        .route("/observe/sockets/{node}/{socket}", delete(observe::disconnect))
        .route("/drain", post(drain))
}

async fn compress(request: Request, next: Next) -> Response {
    let coding = ContentCoding::negotiate(&request);
    let response = next.run(request).await;
    if let Some(coding) = coding { coding.apply(response) } else { response }
}

/// Requires an admin key. Loopback is no exception, because other users, sidecars and the operator's own browser reach
/// it too. The route gets the key's `Principal` as an extension of the request.
async fn require_admin_key(
    State(state): State<Arc<AdminState>>,
    mut request: Request,
    next: Next,
) -> Result<Response, HttpProblem> {
    let operator = state.settings.load().auth.identify_request(request.headers()).await?;
    operator.may_administer()?;
    request.extensions_mut().insert(operator);
    Ok(next.run(request).await)
}

/// Only fails for problems that a restart solves, so it never depends on other nodes.
async fn alive(State(state): State<Arc<AdminState>>) -> Response {
    checked(
        &[Check::new("workers", (!state.workers.is_healthy()).then(|| "a socket worker has ended".to_owned()))],
        false,
    )
}

async fn startup(State(state): State<Arc<AdminState>>) -> Response {
    checked(
        &[Check::new("startup", (!state.lifecycle.health.is_started()).then(|| "still starting".to_owned()))],
        false,
    )
}

async fn ready(State(state): State<Arc<AdminState>>, request: Request) -> Response {
    let verbose = request
        .uri()
        .query()
        .is_some_and(|query| query.split('&').any(|pair| pair == "verbose" || pair.starts_with("verbose=")));
    checked(&state.checks(), verbose)
}

/// 200 or 503. Failed checks are always listed, the others only with `verbose`.
fn checked(checks: &[Check], verbose: bool) -> Response {
    let well = is_ready(checks);
    let mut out = String::new();
    for Check { name, problem, note, finding, .. } in checks {
        match (problem, note, finding) {
            (Some(problem), ..) => drop(writeln!(out, "[-] {name}: {problem}")),
            (None, Some(note), _) if verbose => drop(writeln!(out, "[+] {name} ok, but {note}")),
            (None, None, Some(finding)) if verbose => drop(writeln!(out, "[+] {name} ok: {finding}")),
            (None, None, None) if verbose => drop(writeln!(out, "[+] {name} ok")),
            (None, ..) => {}
        }
    }
    out.push_str(if well { "ok\n" } else { "not ok\n" });
    let status = if well { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, [(header::CONTENT_TYPE, "text/plain; charset=utf-8"), (header::CACHE_CONTROL, "no-store")], out)
        .into_response()
}

async fn metrics(State(state): State<Arc<AdminState>>) -> Response {
    let headers =
        [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8"), (header::CACHE_CONTROL, "no-store")];
    (headers, state.metrics()).into_response()
}

async fn describe_cluster(State(state): State<Arc<AdminState>>) -> Response {
    let report = state.mode.report();
    let health = state.cluster_health();
    let pending = settling::pending(&state);
    let (loads, feeds) = tokio::join!(state.loads(LOAD_TIMEOUT), feeds::describe(&state));
    let load_of = |member: &MemberReport| {
        let answer = loads.iter().find(|answer| answer.node == member.node)?;
        answer.answer.ok()
    };
    let members: Vec<_> = report.members.iter().map(|member| member_json(&state, member, load_of(member))).collect();
    let discovery = report.discovery.as_ref().map(|discovery| {
        json!({
            "kind": discovery.kind,
            "found": discovery.found,
            "last_answer_s": discovery.last_answer.map(|age| age.as_secs_f64()),
            "error": discovery.error,
        })
    });
    let mut cluster = json!({
        "cluster": state.settings.load().config.cluster.name,
        "node": &*state.peers.local().name,
        "version": env!("CARGO_PKG_VERSION"),
        "expected": health.expected,
        "seen": health.seen,
        "linked": health.linked,
        "concern": health.warning(),
        "settled": pending.is_empty(),
        "pending": pending,
        "members": members,
        "discovery": discovery,
        "feeds": feeds,
    });
    state.extensions.iter().for_each(|extension| extension.describe(&mut cluster));
    no_store(cluster)
}

/// Describes a member. The load is missing if the member does not answer.
fn member_json(state: &AdminState, member: &MemberReport, load: Option<NodeLoad>) -> serde_json::Value {
    let is_self = member.node == *state.peers.local();
    let draining = is_self && state.lifecycle.health.is_draining();
    let link = member.link.as_ref().map(|link| {
        json!({
            "through": link.through.as_ref().map(|node| &*node.name),
            "encrypted": link.is_encrypted,
            "up_s": link.up.as_secs_f64(),
            "round_trip_us": link.round_trip.map(|time| u64::try_from(time.as_micros()).unwrap_or(u64::MAX)),
            "sent_bytes": link.sent_bytes,
            "received_bytes": link.received_bytes,
        })
    });
    json!({
        "node": &*member.node.name,
        "self": is_self,
        "zone": if is_self { state.settings.load().config.node.zone.clone() } else { member.zone.to_string() },
        "state": if draining { MemberState::Draining.as_str() } else { member.state.as_str() },
        "incarnation": member.node.incarnation,
        "version": member.version,
        "address": (member.address.port() != 0).then_some(member.address),
        "gossip": member.gossip,
        "link": link,
        "uptime_s": load.map(|load| load.uptime_s),
        "connections": load.map(|load| load.connections),
        "joins": load.map(|load| load.joins),
        "symbols_owned": load.map(|load| load.symbols),
    })
}

async fn store(State(state): State<Arc<AdminState>>) -> Result<Response, HttpProblem> {
    let described = state.persistence.describe(&state.peers.view()).await;
    let mut described = described.map_err(|error| store_problem(&error))?;
    let Check { problem, note, .. } = state.history_health().check();
    if let Some(finding) = problem.or(note) {
        described["history"] = json!(finding);
    }
    Ok(no_store(described))
}

fn store_problem(error: &tickwire_store::StoreError) -> HttpProblem {
    let title = "The store does not answer";
    HttpProblem::new(StatusCode::SERVICE_UNAVAILABLE, "store_unavailable", title, format!("{error}."))
}

async fn memory(State(state): State<Arc<AdminState>>) -> Response {
    let resident = telemetry::resident_bytes();
    let connections = state.workers.connections();
    let parts = state.memory_parts();
    let parts = parts.iter().map(|part| (part.name, json!({"bytes": part.bytes, "growth_bytes": part.growth})));
    no_store(json!({
        "resident_bytes": resident,
        "parts": parts.collect::<BTreeMap<_, _>>(),
        "connections": connections,
        "joins": state.workers.joins(),
        "symbols": state.market.symbols(),
        "open_connections_max": state.limiter.open_max(),
        "open_connections": state.limiter.open(),
    }))
}

async fn tasks(State(state): State<Arc<AdminState>>) -> Response {
    let runtime = tokio::runtime::Handle::current().metrics();
    let tasks: serde_json::Map<_, _> = state
        .lifecycle
        .backend
        .counts()
        .into_iter()
        .map(|(name, count)| {
            let TaskCount { running, started, panicked } = count;
            (name.to_owned(), json!({"running": running, "started": started, "panicked": panicked}))
        })
        .collect();
    no_store(json!({
        "runtime": {"workers": runtime.num_workers(), "alive_tasks": runtime.num_alive_tasks(), "queued": runtime.global_queue_depth()},
        "tasks": tasks,
    }))
}

async fn drain(State(state): State<Arc<AdminState>>) -> Response {
    let DrainConfig { delay, spread, deadline } = state.settings.load().config.drain;
    tracing::info!("drain requested over the admin port");
    state.lifecycle.stop.drain();
    let answer = json!({
        "draining": true,
        "delay_s": delay.as_secs_f64(),
        "spread_s": spread.as_secs_f64(),
        "deadline_s": deadline.as_secs_f64(),
    });
    (StatusCode::ACCEPTED, no_store(answer)).into_response()
}

pub fn no_store(answer: serde_json::Value) -> Response {
    ([(header::CACHE_CONTROL, "no-store")], axum::Json(answer)).into_response()
}
