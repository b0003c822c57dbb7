//! Lets custom code read and change shared states.

use std::time::Duration;

use tickwire_access::topic_names::CUSTOM_STATE_PREFIX;
use tickwire_pubsub::Topic;
use tickwire_shared::{
    settings::StateConfig,
    state::{ChangeProblem, StateGuard, StateSnapshot, read_change},
};

use super::{Error, Node, Payload};

/// How long it may take until this node has a state.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

impl Node {
    /// Reads the shared state with this name: `{"state": {KEY: RECORD, …}, "epoch": …, "seq": …}`.
    ///
    /// A state is the same on all nodes, and survives the crash of a node. Its topic is `app-state:NAME`. Clients
    /// cannot see it, unless a `[[channel]]` of the kind `state` names this topic.
    ///
    /// # Errors
    /// `busy` in `App::new`, or if the state cannot be read within 10 seconds; `invalid_topic` if the name is too long.
    pub async fn read_state(&self, name: &str) -> Result<Payload, Error> {
        Ok(Payload::json(StateSnapshot::read(&self.open_state(name).await?, None).reply))
    }

    /// Changes the [shared state](Self::read_state) with this name, and waits until a second node has the change. The
    /// change has the form of `PATCH /v1/state`, such as `{"put": {"limits": {"max": 5}}}`.
    ///
    /// # Errors
    /// The codes of `PATCH /v1/state`, such as `invalid_change`, `conflict` and `home_timeout`.
    pub async fn change_state(&self, name: &str, change: impl Into<Payload>) -> Result<(), Error> {
        let json = change.into().0.bytes().clone();
        let guard = self.open_state(name).await?;
        let settings = self.0.core.settings.load();
        let rule = StateConfig::of(&settings, &topic_of(name)).cloned().unwrap_or(StateConfig::DEFAULT);
        let not_changed = |problem: ChangeProblem| Error::new(problem.code, problem.message);
        let (change, id) = read_change(&json, &rule, None).map_err(not_changed)?;
        let applied = guard.topics().submit(guard.topic(), change, id).wait().await;
        applied.map(drop).map_err(|error| not_changed(error.into()))
    }

    async fn open_state(&self, name: &str) -> Result<StateGuard, Error> {
        let topic = Topic::new(&topic_of(name)).map_err(|error| Error::reported("invalid_topic", error.to_string()))?;
        let open = async {
            self.0.joined().await?;
            let guard = self.0.states.enter(&topic).ok_or_else(|| Error::busy("the node has too many states"))?;
            guard.topics().ready(guard.topic()).wait().await;
            Ok(guard)
        };
        let opened = tokio::time::timeout(OPEN_TIMEOUT, open).await;
        opened.unwrap_or_else(|_| Err(Error::busy("the state cannot be read yet")))
    }
}

fn topic_of(name: &str) -> String {
    format!("{CUSTOM_STATE_PREFIX}{name}")
}
