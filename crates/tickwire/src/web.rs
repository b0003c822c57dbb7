//! Adds HTTP routes and the connect hook to a program.

use std::sync::Arc;

use tickwire_custom::{ConnectEntry, RouteAccess, RoutesEntry};

use crate::{App, Credentials, Error, Login, app::typed, axum::Router};

impl<T: Send + Sync + 'static> App<T> {
    /// Adds routes to the port `listen.http`. Callers need a token, an API key, or a login of the
    /// [connect hook](Self::connect).
    ///
    /// The state of the router is your application value. Handlers can also take the [`Node`](crate::Node) and the
    /// [`Caller`](crate::Caller), and return an [`Error`]. They run on the `app` pool of threads.
    ///
    /// A node refuses to start with a route below `/v1`, `/udf`, `/demo` or `/mqtt`, or at the path of a socket. Routes
    /// can replace the built-in page.
    ///
    /// ```no_run
    /// use tickwire::{App, Caller, Node, axum::{Router, routing::get}};
    ///
    /// async fn hello(node: Node, caller: Caller) -> String {
    ///     format!("{} greets {:?}", node.name(), caller.user())
    /// }
    ///
    /// App::new(async |_node| Ok(())).routes(Router::new().route("/api/hello", get(hello))).main();
    /// ```
    pub fn routes(self, router: Router<Arc<T>>) -> Self {
        self.add_routes(router, RouteAccess::Credentials)
    }

    /// Adds [routes](Self::routes) that anyone may call, such as a login. Credentials are checked only if a handler
    /// takes the [`Caller`](crate::Caller).
    pub fn open_routes(self, router: Router<Arc<T>>) -> Self {
        self.add_routes(router, RouteAccess::Open)
    }

    fn add_routes(mut self, router: Router<Arc<T>>, access: RouteAccess) -> Self {
        self.program.routes.push(RoutesEntry::new(router, access, typed));
        self
    }

    /// Sets the function that identifies clients by a cookie or an opaque token, like `connect/3` of Phoenix.
    ///
    /// It is asked for each new socket, for each read of the HTTP API, and for each request to your
    /// [routes](Self::routes). It is not asked for a client with a valid API key.
    ///
    /// | result | effect |
    /// | --- | --- |
    /// | `Ok(Some(login))` | the client is this user |
    /// | `Ok(None)` | the node checks the client's token. A client without one is anonymous |
    /// | [`Error::refused`] | the client is refused |
    /// | another error, a panic, or no result within 5 seconds | the client gets the status 503, and tries again |
    pub fn connect<F>(mut self, hook: impl Fn(Arc<T>, Credentials) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Option<Login>, Error>> + Send + 'static,
    {
        let entry = ConnectEntry::new(move |value, credentials| Box::pin(hook(typed(value), credentials)));
        self.program.connect_hooks.push(entry);
        self
    }
}
