//! The files with which an edge node can start during an outage: the rules of the core cluster, its scripts, and the
//! followed states.
//!
//! Each file has messages of the core cluster, as the link has carried them.

use std::{
    collections::BTreeSet,
    fs,
    fs::File,
    io,
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tickwire_access::topic_names::SCRIPTS_STATE;
use tickwire_edge_rules::{FromCore, Rules, SendLimits};
use tickwire_market::Upstream as _;
use tickwire_pubsub::Topic;
use tickwire_runtime::telemetry;
use tickwire_shared::{
    replication::{decode_update, encode_update},
    state::States,
};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::EdgeNode;

const RULES: &str = "rules";
const LIMITS: &str = "limits";
const SCRIPTS: &str = "scripts";
const STATES: &str = "states";

/// The shortest time between two writes of a file. A crash loses the changes of this time, until the link is back.
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Saved {
    directory: PathBuf,
    content: Mutex<Content>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Content {
    rules: Option<Rules>,
    limits: Option<SendLimits>,
    states: BTreeSet<Topic>,
    /// The files that are out of date.
    unsaved: BTreeSet<&'static str>,
}

fn file_of(state: &Topic) -> &'static str {
    if state.as_str() == SCRIPTS_STATE { SCRIPTS } else { STATES }
}

impl Saved {
    pub(super) fn new(directory: PathBuf) -> Self {
        Self { directory, content: Mutex::default(), changed: Notify::new() }
    }

    /// Blocks.
    pub(super) fn read_rules(&self) -> Option<Rules> {
        let Some(FromCore::Rules(rules)) = self.read(RULES).pop() else { return None };
        Some(rules)
    }

    /// Blocks. Without the file, only the core cluster checks the limits.
    pub(super) fn read_limits(&self) -> Option<SendLimits> {
        let Some(FromCore::Limits(limits)) = self.read(LIMITS).pop() else { return None };
        Some(limits)
    }

    fn read(&self, name: &str) -> Vec<FromCore> {
        let path = self.directory.join(name);
        match fs::read(&path).and_then(|file| FromCore::load(file.into()).map_err(io::Error::other)) {
            Ok(messages) => return messages,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                tracing::error!(path = %path.display(), %error, "a file cannot be read; the core cluster must send it again")
            }
        }
        Vec::new()
    }

    pub(super) fn set_rules(&self, rules: Rules) {
        self.content.lock().rules = Some(rules);
        self.mark(RULES);
    }

    pub(super) fn set_limits(&self, limits: SendLimits) {
        self.content.lock().limits = Some(limits);
        self.mark(LIMITS);
    }

    pub(super) fn add_state(&self, topic: &Topic) {
        self.content.lock().states.insert(topic.clone());
        self.mark(file_of(topic));
    }

    pub(super) fn remove_state(&self, topic: &Topic) {
        if self.content.lock().states.remove(topic) {
            self.mark(file_of(topic));
        }
    }

    fn mark(&self, file: &'static str) {
        self.content.lock().unsaved.insert(file);
        self.changed.notify_one();
    }

    async fn save(&self, states: &States) {
        let unsaved = std::mem::take(&mut self.content.lock().unsaved);
        for name in unsaved {
            let (rules, topics) = {
                let content = self.content.lock();
                let topics: Vec<_> = content.states.iter().filter(|topic| file_of(topic) == name).cloned().collect();
                (content.rules.clone().filter(|_| name == RULES), topics)
            };
            let limits = self.content.lock().limits.clone().filter(|_| name == LIMITS);
            let copies: Vec<_> = topics.into_iter().filter_map(|topic| Some((states.whole(&topic)?, topic))).collect();
            let path = self.directory.join(name);
            let written = tokio::task::spawn_blocking(move || {
                let copies = copies.into_iter().map(|(whole, topic)| FromCore::State(topic, encode_update(&whole)));
                let mut bytes = Vec::new();
                for message in copies.chain(rules.map(FromCore::Rules)).chain(limits.map(FromCore::Limits)) {
                    message.save(&mut bytes);
                }
                replace(&path, &bytes).map_err(|error| format!("{}: {error}", path.display()))
            });
            if let Ok(Err(error)) = written.await {
                telemetry::warn("edge_unsaved", "a restart during an outage would use older values", &error);
                self.mark(name);
            }
        }
    }
}

/// A crash leaves the old file or the new one.
fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let new = path.with_extension("new");
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o640).open(&new)?;
    file.write_all(bytes)?;
    file.sync_data()?;
    fs::rename(new, path)
}

impl EdgeNode {
    /// Continues with the saved scripts and states. Blocks.
    pub(crate) fn restore(&self, states: &Arc<States>) {
        let Some(saved) = &self.saved else { return };
        for message in [SCRIPTS, STATES].into_iter().flat_map(|name| saved.read(name)) {
            let FromCore::State(topic, update) = message else { continue };
            if decode_update(update).is_some_and(|update| states.copy(&topic, update)) {
                self.follow(&topic);
                states.mark_copy(&topic, true);
                saved.content.lock().states.insert(topic);
            }
        }
    }

    /// Saves each change until cancelled.
    pub(crate) async fn save(self: Arc<Self>, states: Arc<States>, cancel: CancellationToken) {
        let Some(saved) = &self.saved else { return cancel.cancelled().await };
        while cancel.run_until_cancelled(saved.changed.notified()).await.is_some() {
            saved.save(&states).await;
            cancel.run_until_cancelled(tokio::time::sleep(INTERVAL)).await;
        }
        saved.save(&states).await;
    }
}
