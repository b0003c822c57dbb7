//! What `tickwire check` can learn from the admin port, with or without the admin key.

use std::time::Instant;

use reqwest::Method;
use serde_json::Value;

use super::RETRY_PAUSE;
use crate::{cluster, connection::Remote, failure::Failure, remote};

const READY_MEMBERS: &str = r#"tickwire_cluster_members{state="ready"} "#;

pub(super) struct AdminPort {
    pub(super) remote: Remote,
    pub(super) key: Option<String>,
}

/// The state of the cluster, as one node sees it.
pub(super) struct Members {
    pub(super) ready: usize,
    pub(super) concern: Option<String>,
}

impl AdminPort {
    /// The node's report on the cluster, its feeds and its sinks. It needs a key with the scope `admin`.
    pub(super) async fn report(&self) -> Result<Value, Failure> {
        remote::request_json(Method::GET, &self.remote.url, "/cluster", self.key.as_deref(), &self.remote.ca).await
    }

    /// Repeats the report while it is pending, and returns the last one. That is `null` if the admin port does not answer,
    /// which the step of the store has reported.
    pub(super) async fn settled_report(&self, deadline: Instant, is_pending: fn(&Value) -> bool) -> Value {
        let mut last = Value::Null;
        while let Ok(Ok(report)) = tokio::time::timeout_at(deadline.into(), self.report()).await {
            last = report;
            if !is_pending(&last) {
                break;
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        last
    }

    /// Prefers the report, which leaves out the nodes that no message reaches. The metrics need no key.
    pub(super) async fn members(&self) -> Result<Members, Failure> {
        match self.report().await {
            Ok(report) => {
                let members = report["members"].as_array().into_iter().flatten();
                let ready = members.filter(|member| cluster::state_of(member) == "ready").count();
                Ok(Members { ready, concern: report["concern"].as_str().map(str::to_owned) })
            }
            Err(refusal @ Failure::Failed(_)) => {
                let ready = self.ready_in_metrics().await.ok_or(refusal)?;
                Ok(Members { ready, concern: None })
            }
            Err(failure) => Err(failure),
        }
    }

    async fn ready_in_metrics(&self) -> Option<usize> {
        let mut metrics = Vec::new();
        remote::download(&self.remote.url, "/metrics", None, &self.remote.ca, &mut metrics).await.ok()?;
        String::from_utf8_lossy(&metrics).lines().find_map(|line| line.strip_prefix(READY_MEMBERS))?.parse().ok()
    }
}
