//! Custom HTTP routes and the connect hook. [`endpoint`] checks a request, and [`request`] runs the program's handler
//! for it.

mod caller;
mod connect;
mod credentials;
mod endpoint;
mod login;
mod request;
mod response_body;
mod routes;

use std::sync::{Arc, OnceLock, Weak};

use axum::Router;
use parking_lot::RwLock;
use tickwire_access::disconnect::Disconnects;
use tokio::sync::Semaphore;

use self::routes::MatchedRoute;
pub use self::{
    caller::Caller,
    connect::ConnectEntry,
    credentials::Credentials,
    login::Login,
    routes::{RouteAccess, RoutesEntry},
};

/// The most runs of the hook at the same time, and the most handlers. Anyone can start them, so they do not share the
/// limit of channels.
const RUNNING_MAX: usize = 16_384;

/// The state of the routes and the hook on one node.
pub(super) struct Web {
    /// It holds the application value, so it exists only as long as that. `None` without routes.
    pub(super) router: RwLock<Option<Router>>,
    hook_permits: Arc<Semaphore>,
    handler_permits: Arc<Semaphore>,
    /// Weak, because it reaches custom code through the channels.
    disconnects: OnceLock<Weak<Disconnects>>,
}

impl Default for Web {
    fn default() -> Self {
        Self {
            router: RwLock::default(),
            hook_permits: Arc::new(Semaphore::new(RUNNING_MAX)),
            handler_permits: Arc::new(Semaphore::new(RUNNING_MAX)),
            disconnects: OnceLock::new(),
        }
    }
}
