//! Runs the connect hook, and ends the connections of a user.

use std::{
    fmt,
    sync::{Arc, Weak},
    time::Duration,
};

use tickwire_access::{
    disconnect::{Clients, Disconnects},
    gate::{Denied, HookRefusal},
    identity::ConnectHook,
};
use tickwire_auth::{Auth, Principal};
use tokio_util::task::AbortOnDropHandle;

use super::{Credentials, Login};
use crate::{AppValue, CustomCode, CustomFuture, Error, Node, error::REFUSED, lifecycle};

/// Half of the time for which phoenix.js waits for a join.
const HOOK_TIMEOUT: Duration = Duration::from_secs(5);

/// How long each node may take to confirm a disconnect.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The connect hook of a program.
#[derive(Clone)]
pub struct ConnectEntry(Arc<dyn Fn(AppValue, Credentials) -> CustomFuture<Option<Login>> + Send + Sync>);

impl ConnectEntry {
    /// Its kind and name for operators.
    pub(crate) const FUNCTION: (&str, &str) = ("hook", "connect");

    /// A hook that runs this function.
    pub fn new(hook: impl Fn(AppValue, Credentials) -> CustomFuture<Option<Login>> + Send + Sync + 'static) -> Self {
        Self(Arc::new(hook))
    }
}

impl fmt::Debug for ConnectEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("connect")
    }
}

impl CustomCode {
    /// The hook that the node asks about new clients. `None` if the program has none.
    pub fn connect_hook(self: &Arc<Self>) -> Option<Arc<dyn ConnectHook>> {
        (!self.program.connect_hooks.is_empty()).then(|| Arc::clone(self) as _)
    }

    /// Asks the connect hook, and then the script of `auth.logic`. `None` if the node must check the credentials
    /// itself. The caller reports a refusal.
    pub(crate) async fn identify(&self, credentials: Credentials) -> Result<Option<Principal>, Denied> {
        let settings = self.core.settings.load();
        let address = credentials.address.ip();
        let generation = settings.fixed.revocations.generation();
        let Some(principal) = self.run_hook(credentials, Arc::clone(&settings.auth)).await? else { return Ok(None) };
        let principal = settings.apply_permissions(principal, Some(address)).await?.with_generation(generation);
        if settings.fixed.revocations.is_disconnected(&principal) {
            // The hook may have read the session that has just ended. The client tries again.
            return Err(HookRefusal::Busy.into());
        }
        Ok(Some(principal))
    }

    async fn run_hook(&self, credentials: Credentials, auth: Arc<Auth>) -> Result<Option<Principal>, HookRefusal> {
        let Some(ConnectEntry(hook)) = self.program.connect_hooks.first().cloned() else { return Ok(None) };
        let permit = Arc::clone(&self.web.hook_permits).try_acquire_owned().map_err(|_| HookRefusal::Busy)?;
        let value = self.value.read().clone().ok_or(HookRefusal::Busy)?;

        let (kind, name) = ConnectEntry::FUNCTION;
        let function = self.functions.get(kind, name);
        let running = function.begin();
        let decided = AbortOnDropHandle::new(self.spawn(async move {
            let _permit = permit;
            let decision = async { hook(value, credentials).await?.map(|it| it.into_principal(&auth)).transpose() };
            running.run(decision).await
        }));

        let Ok(decided) = tokio::time::timeout(HOOK_TIMEOUT, decided).await else {
            function.failed(&format!("no result within {HOOK_TIMEOUT:?}").into());
            return Err(HookRefusal::Timeout);
        };

        decided.map_err(|_| HookRefusal::Busy)?.map_err(|error| {
            if error.code() == REFUSED {
                return HookRefusal::Refused(error.to_string());
            }
            function.failed(&error);
            HookRefusal::Failed
        })
    }

    /// This cannot be passed to the constructor, because it needs the socket workers, which are built after custom
    /// code.
    pub(crate) fn set_disconnects(&self, disconnects: &Arc<Disconnects>) {
        self.web.disconnects.get_or_init(|| Arc::downgrade(disconnects));
    }
}

impl Node {
    /// Closes all connections of a user on all nodes, like `POST /v1/disconnect`. Clients connect again, so end the
    /// user's session first.
    ///
    /// This waits up to 5 seconds for the other nodes. A node that is cut off closes its connections when it returns.
    ///
    /// # Errors
    /// `busy` in `App::new`, and after the node has stopped.
    pub async fn disconnect(&self, user: &str) -> Result<(), Error> {
        lifecycle::needs_cluster("Node::disconnect")?;
        let disconnects = self.0.web.disconnects.get().and_then(Weak::upgrade);
        let disconnects = disconnects.ok_or_else(|| Error::busy("the node stops"))?;
        disconnects.close_everywhere(Clients::User(user.into()), DISCONNECT_TIMEOUT).await;
        Ok(())
    }
}
