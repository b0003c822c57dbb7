//! The settings of a program, which a reload can change.

mod deserializer;

use std::{fmt, future::pending, sync::Arc};

use serde::de::DeserializeOwned;
use tickwire_config::{AppTable, Problem};
use tokio::sync::watch;

/// Puts new settings in force.
pub type ApplySettings = Box<dyn FnOnce() + Send>;

pub(super) type ReadSettings = Box<dyn Fn(&AppTable) -> Result<ApplySettings, Problem> + Send + Sync>;

/// The settings of the table `[app]`. SIGHUP replaces them, unless the new configuration has an error. Cloning is
/// cheap.
pub struct Live<S>(watch::Receiver<Option<Arc<S>>>);

impl<S> Live<S> {
    /// The settings in force. Call it again for each piece of work, because the result does not follow a reload.
    #[must_use]
    pub fn get(&self) -> Arc<S> {
        self.0.borrow().clone().expect("the settings are read before the node starts")
    }

    /// Waits for a reload that this handle has not returned yet, and returns the settings in force. They may equal the
    /// old ones. Each task needs its own clone, and misses no reload between two calls.
    pub async fn reloaded(&mut self) -> Arc<S> {
        if self.0.changed().await.is_err() {
            pending::<()>().await;
        }
        self.get()
    }

    /// The first settings do not count as a reload.
    pub(super) fn after_start(mut self) -> Self {
        self.0.mark_unchanged();
        self
    }
}

impl<S> Clone for Live<S> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// Leaves out the values, because they may be secret.
impl<S> fmt::Debug for Live<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Live").finish_non_exhaustive()
    }
}

/// The function that reads the settings, and the value that it changes.
pub(super) fn channel<S: DeserializeOwned + Send + Sync + 'static>() -> (ReadSettings, Live<S>) {
    let (sender, receiver) = watch::channel(None);
    let read = move |table: &AppTable| {
        let settings = Arc::new(deserializer::read::<S>(table)?);
        let sender = sender.clone();
        Ok(Box::new(move || drop(sender.send_replace(Some(settings)))) as ApplySettings)
    };
    (Box::new(read), Live(receiver))
}
