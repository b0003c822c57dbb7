//! Finds nodes by the EndpointSlices of their service, and watches these for changes.

use std::{error::Error as _, pin::Pin, time::Duration};

use futures_util::{FutureExt as _, Stream, StreamExt as _, future::BoxFuture};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::{
    Api, Client, Config,
    api::{ListParams, WatchEvent, WatchParams},
};
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use super::{Answer, Source, dns, endpoints::ServiceEndpoints, resolver::Dns};

/// How long the API server keeps a watch open. After that, all slices are listed again, because a watch can stop without an error.
const WATCH_TIMEOUT: Duration = Duration::from_secs(4 * 60);
/// How long to wait for an answer.
const TIMEOUT: Duration = Duration::from_secs(10);
/// If a watch ends sooner than this after its list, the pause before the next list grows, to protect the API server.
const SHORT_WATCH: Duration = Duration::from_secs(30);

/// Why the lookup has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum KubernetesError {
    /// The node does not run in a pod with a service account.
    #[error("Kubernetes: not running in a pod with a service account: {0}")]
    Outside(#[from] kube::config::InClusterError),
    /// The URL cannot be parsed.
    #[error("Kubernetes: {0}")]
    Url(String),
    /// The service account has no permission.
    #[error(
        "Kubernetes: {0}: the role of the service account must allow `list` and `watch` on `endpointslices` in `discovery.k8s.io`"
    )]
    Forbidden(String),
    /// The API server cannot be reached, or reports an error.
    #[error("Kubernetes: {}", with_root(.0))]
    Api(#[from] kube::Error),
    /// The API server did not answer in time.
    #[error("Kubernetes: no answer within {} s", TIMEOUT.as_secs())]
    Timeout,
}

/// The error together with its root cause, because the error alone is often only "client error".
fn with_root(error: &kube::Error) -> String {
    let mut root = error.source();
    while let Some(deeper) = root.and_then(std::error::Error::source) {
        root = Some(deeper);
    }
    root.map_or_else(|| error.to_string(), |root| format!("{error}: {root}"))
}

type Events = Pin<Box<dyn Stream<Item = kube::Result<WatchEvent<EndpointSlice>>> + Send>>;

/// Lists the slices of a service, then watches them.
pub(super) struct Kubernetes {
    url: Option<String>,
    namespace: Option<String>,
    service: String,
    endpoints: ServiceEndpoints,
    /// Resolves the endpoints that are names.
    dns: Dns,
    /// Changes since the last list. `None`: the slices have to be listed again.
    events: Option<Events>,
    listed: Instant,
    /// The number of watches in a row that have ended early.
    short_watches: u32,
}

impl Kubernetes {
    /// `url` replaces the API server of the pod's own cluster. `port` is used for slices without a port called `mesh`.
    pub(super) fn new(url: Option<String>, namespace: Option<String>, service: String, port: u16, dns: Dns) -> Self {
        let endpoints = ServiceEndpoints::new(port);
        Self { url, namespace, service, endpoints, dns, events: None, listed: Instant::now(), short_watches: 0 }
    }

    /// A new client for each list, so that it uses the current credentials.
    fn api(&self) -> Result<Api<EndpointSlice>, KubernetesError> {
        let mut config = match &self.url {
            Some(url) => {
                Config::new(url.parse().map_err(|_| KubernetesError::Url(format!("{url} is not a valid URL")))?)
            }
            None => Config::incluster()?,
        };
        // Discovery has its own retries.
        config.default_retry = false;
        let client = Client::try_from(config)?;
        Ok(match &self.namespace {
            Some(namespace) => Api::namespaced(client, namespace),
            None => Api::default_namespaced(client),
        })
    }

    async fn next(&mut self) -> Result<Answer, KubernetesError> {
        loop {
            let Some(events) = &mut self.events else {
                self.listed = Instant::now();
                return timeout(TIMEOUT, self.list()).await.unwrap_or(Err(KubernetesError::Timeout));
            };
            match timeout(WATCH_TIMEOUT + TIMEOUT, events.next()).await {
                Ok(Some(Ok(WatchEvent::Added(slice) | WatchEvent::Modified(slice)))) => {
                    self.endpoints.replace(&slice);
                    return Ok(self.answer().await);
                }
                Ok(Some(Ok(WatchEvent::Deleted(slice)))) => {
                    self.endpoints.remove(&slice);
                    return Ok(self.answer().await);
                }
                Ok(Some(Ok(WatchEvent::Bookmark(_)))) => {}
                // This is normal: the watch has reached its time limit, the API server restarts, it no longer has the requested changes
                // (410), or the watch is silent. The next list contains all missed changes, and reports an error if there is one.
                end => {
                    debug!(?end, "a watch of EndpointSlices has ended");
                    self.events = None;
                    self.short_watches = if self.listed.elapsed() < SHORT_WATCH { self.short_watches + 1 } else { 0 };
                    sleep(super::backoff(self.short_watches)).await;
                }
            }
        }
    }

    /// Lists the slices and starts to watch them. If the watch fails, the addresses are still returned.
    async fn list(&mut self) -> Result<Answer, KubernetesError> {
        let (api, label) = (self.api()?, format!("kubernetes.io/service-name={}", self.service));
        let slices = api.list(&ListParams::default().labels(&label)).await?;
        self.endpoints.replace_all(&slices.items);
        let version = slices.metadata.resource_version.as_deref().unwrap_or("0");
        let params =
            WatchParams::default().labels(&label).timeout(u32::try_from(WATCH_TIMEOUT.as_secs()).unwrap_or(u32::MAX));
        let events = api.watch(&params, version).await;
        let error = events.map(|events| self.events = Some(events.boxed())).err();
        let mut answer = self.answer().await;
        if let Some(error) = error {
            answer.error = Some(explain(error.into()).into());
        }
        Ok(answer)
    }

    /// The endpoints of all slices together.
    async fn answer(&mut self) -> Answer {
        let joined = self.endpoints.join();
        let mut answer = if joined.hosts.is_empty() {
            Answer::default()
        } else {
            dns::resolve(&mut self.dns, joined.hosts.into_iter().collect()).await
        };
        answer.addresses.extend(joined.addresses);
        answer.terminating = joined.terminating;
        answer
    }
}

impl Source for Kubernetes {
    fn lookup(&mut self) -> BoxFuture<'_, Answer> {
        async { self.next().await.unwrap_or_else(|error| super::LookupError::from(explain(error)).into()) }.boxed()
    }

    fn is_watch(&self) -> bool {
        true
    }
}

fn explain(error: KubernetesError) -> KubernetesError {
    match error {
        KubernetesError::Api(kube::Error::Api(status)) if status.code == 403 => {
            KubernetesError::Forbidden(status.message)
        }
        error => error,
    }
}
