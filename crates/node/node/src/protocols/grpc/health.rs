//! The standard health service of gRPC. It evaluates the checks of `/readyz`, so that both always agree.

use std::{sync::Arc, time::Duration};

use futures_util::stream;
use tickwire_proto::v1::SERVICE_NAME;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use tonic_health::pb::{
    HealthCheckRequest, HealthCheckResponse, health_check_response::ServingStatus, health_server::Health,
};

use super::Answers;

/// The core's services that have a status. The empty name stands for the whole server.
const CORE_SERVICES: [&str; 2] = ["", SERVICE_NAME];

/// How often a watch looks for a change.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub(super) struct HealthService {
    pub(super) is_ready: Arc<dyn Fn() -> bool + Send + Sync>,
    /// The services of extensions that have a status.
    pub(super) added_services: Arc<[&'static str]>,
    /// Cancelled when the node ends its requests.
    pub(super) ended: CancellationToken,
}

#[tonic::async_trait]
impl Health for HealthService {
    type WatchStream = Answers<HealthCheckResponse>;

    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        check_service(self, request.get_ref())?;
        Ok(Response::new(HealthCheckResponse { status: status(self).into() }))
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        check_service(self, request.get_ref())?;
        let changes = stream::unfold((self.clone(), None), |(health, sent)| async move {
            let status = next_status(&health, sent).await?;
            Some((Ok(HealthCheckResponse { status: status.into() }), (health, Some(status))))
        });
        Ok(Response::new(Box::pin(changes)))
    }
}

fn check_service(health: &HealthService, request: &HealthCheckRequest) -> Result<(), Status> {
    let mut services = CORE_SERVICES.iter().chain(health.added_services.iter());
    if services.any(|name| *name == request.service) {
        Ok(())
    } else {
        Err(Status::not_found("service not registered"))
    }
}

fn status(health: &HealthService) -> ServingStatus {
    if (health.is_ready)() { ServingStatus::Serving } else { ServingStatus::NotServing }
}

/// Waits for a status that differs from the last one sent. `None` when the node ends its requests, because a watch must
/// not delay the drain.
async fn next_status(health: &HealthService, sent: Option<ServingStatus>) -> Option<ServingStatus> {
    let ended = &health.ended;
    loop {
        let has_ended = ended.is_cancelled();
        let status = status(health);
        if sent != Some(status) {
            return Some(status);
        }
        if has_ended {
            return None;
        }
        ended.run_until_cancelled(tokio::time::sleep(WATCH_INTERVAL)).await;
    }
}
