//! Replaces `kubernetes.rs` in the build of `make run`, which leaves out the Kubernetes client to compile sooner.

use futures_util::future::BoxFuture;

use super::{Answer, LookupError, Source, resolver::Dns};

#[derive(Debug, thiserror::Error)]
#[error("Kubernetes: the binary of `make run` has no client for its API; use that of `make build`, or DNS discovery")]
pub(super) struct KubernetesError;

/// A source whose lookups all fail.
pub(super) struct Kubernetes;

impl Kubernetes {
    pub(super) fn new(_url: Option<String>, _namespace: Option<String>, _service: String, _port: u16, _: Dns) -> Self {
        Self
    }
}

impl Source for Kubernetes {
    fn lookup(&mut self) -> BoxFuture<'_, Answer> {
        Box::pin(std::future::ready(LookupError::from(KubernetesError).into()))
    }
}
