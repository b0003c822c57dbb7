//! Server reflection. The first call decodes the descriptors, because that is a large part of the work of a start.

use std::sync::LazyLock;

use axum::{Router, extract::Request};
use tonic::service::Routes;
use tonic_reflection::{
    pb::{v1, v1alpha},
    server::Builder,
};
use tower::{ServiceExt as _, service_fn};

static SERVICES: LazyLock<Router> = LazyLock::new(|| {
    let builder = || {
        Builder::configure()
            .register_encoded_file_descriptor_set(tickwire_proto::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let v1 = builder().build_v1().expect("a test checks the embedded descriptors");
    let v1alpha = builder().build_v1alpha().expect("a test checks the embedded descriptors");
    Routes::new(v1).add_service(v1alpha).prepare().into_axum_router()
});

/// Adds both versions of the service.
pub(super) fn add_routes(mut router: Router) -> Router {
    for name in [v1::server_reflection_server::SERVICE_NAME, v1alpha::server_reflection_server::SERVICE_NAME] {
        let service = service_fn(|request: Request| Router::clone(&SERVICES).oneshot(request));
        router = router.route_service(&format!("/{name}/{{*rest}}"), service);
    }
    router
}
